//! The points of nginx's `hash … consistent`, tested against version 1.22.1.

use crc32fast::Hasher;

use crate::node::Node;

/// Returns the CRC-32 as the upper half of a hash.
pub(super) fn hash(key: &[u8]) -> u64 {
    u64::from(crc32fast::hash(key)) << 32
}

/// Each point is the CRC-32 of the host, a zero byte, the port, and the previous point in
/// little-endian order. The point before the first is 0.
pub(super) fn points(node: &Node, vnodes: u32) -> impl Iterator<Item = u64> {
    let (host, port) = split_port(node.label());
    let mut base = Hasher::new();
    base.update(host.as_bytes());
    base.update(&[0]);
    base.update(port.as_bytes());

    let mut previous = 0_u32;
    (0..u64::from(node.weight()) * u64::from(vnodes)).map(move |_| {
        let mut hasher = base.clone();
        hasher.update(&previous.to_le_bytes());
        previous = hasher.finalize();
        u64::from(previous) << 32
    })
}

/// Splits `host:port`. The path of a Unix socket has no port.
fn split_port(server: &str) -> (&str, &str) {
    if let Some((scheme, path)) = server.split_at_checked(5)
        && scheme.eq_ignore_ascii_case("unix:")
    {
        return (path, "");
    }
    match server.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => (host, port),
        _ => (server, ""),
    }
}
