use voussoir_core::ConfigError;

/// Returns the worker id of a host whose name ends with a number, as in a Kubernetes `StatefulSet`.
/// The number follows the last `-` before the first dot.
///
/// # Errors
///
/// Returns an error if the name does not end with a number, or if the number has leading zeros.
///
/// ```
/// # mod voussoir { pub use voussoir_idgen as idgen; }
/// use voussoir::idgen::worker_of_host;
///
/// assert_eq!(worker_of_host("shortener-12")?, 12);
/// assert_eq!(worker_of_host("shortener-12.shortener.default.svc.cluster.local")?, 12);
/// assert!(worker_of_host("shortener-5f7d9c-x2x4j").is_err());
/// # Ok::<(), voussoir::idgen::ConfigError>(())
/// ```
pub fn worker_of_host(name: &str) -> Result<u64, ConfigError> {
    let label = name.split('.').next().unwrap_or_default();
    let number = label.rsplit_once('-').map_or("", |(_, number)| number);
    // `parse` would accept `+7`, and `007` would give two hosts one worker.
    let is_canonical = number == "0" || number.starts_with(|first| matches!(first, '1'..='9'));
    match number.parse() {
        Ok(worker) if is_canonical => Ok(worker),
        _ => Err(ConfigError::new("host name", name, "a name and a number, as in web-7")),
    }
}
