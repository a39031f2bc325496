use voussoir_core::ConfigError;

/// Derives a worker id from a host name that ends with a number, such as that of a pod in a
/// Kubernetes `StatefulSet`.
///
/// The worker id is the number after the last `-`. Everything from the first dot on is ignored.
///
/// The number alone **must identify the host**. `web-1` and `api-1` get the same worker id, and so
/// do `web-1.eu` and `web-1.us`. If ids must be unique across such groups of hosts, add offsets
/// that keep their ranges apart, such as 0 and 100 for groups of up to 100 hosts.
///
/// # Errors
///
/// Returns an error if the name does not end with a number, or if the number has leading zeros.
/// Names that end with an IP address, as on EC2, are rejected too, because `ip-10-0-1-23` and
/// `ip-10-0-2-23` would collide.
///
/// ```
/// # mod voussoir { pub use voussoir_idgen as idgen; }
/// use voussoir::idgen::worker_of_host;
///
/// assert_eq!(worker_of_host("shortener-12")?, 12);
/// assert_eq!(worker_of_host("shortener-12.shortener.default.svc.cluster.local")?, 12);
/// assert!(worker_of_host("shortener-5f7d9c-x2x4j").is_err());
/// assert!(worker_of_host("ip-10-0-1-23.ec2.internal").is_err());
/// # Ok::<(), voussoir::idgen::ConfigError>(())
/// ```
pub fn worker_of_host(name: &str) -> Result<u64, ConfigError> {
    let label = name.split('.').next().unwrap_or_default();
    if ends_with_ip_address(label) {
        let expected = "a number that identifies the host, not an IP address";
        return Err(ConfigError::new("host name", name, expected));
    }

    let number = label.rsplit_once('-').map_or("", |(_, number)| number);

    // `parse` alone would accept `+7` and `007`, which would give `web-007` the worker id of
    // `web-7`.
    let is_canonical = number == "0" || number.starts_with(|first| matches!(first, '1'..='9'));
    match number.parse() {
        Ok(worker) if is_canonical => Ok(worker),
        _ => Err(ConfigError::new("host name", name, "a name and a number, as in web-7")),
    }
}

fn ends_with_ip_address(label: &str) -> bool {
    let bytes = label.rsplit('-').take_while(|part| part.parse::<u8>().is_ok());
    bytes.count() >= 4
}
