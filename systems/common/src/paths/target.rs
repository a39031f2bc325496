//! Extracts the path from a request target.

use super::escapes::escape_invalid_utf8;

/// Returns the path of a valid request target exactly as the client wrote it. `http::Uri` cannot
/// represent every such path.
///
/// A `#` is kept, because not all servers cut the path off there.
pub fn path_of(target: &[u8]) -> String {
    let target = escape_invalid_utf8(target);
    let target = target.split_once('?').map_or(target.as_str(), |(start, _)| start);

    let path = match target.split_once("://") {
        Some((_, host_and_path)) if !target.starts_with('/') => {
            host_and_path.find('/').map_or("/", |start| &host_and_path[start..])
        }
        _ => target,
    };
    path.to_owned()
}
