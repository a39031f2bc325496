use std::net::{IpAddr, SocketAddr};

/// The information about a hop in the entry of a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hop {
    Address(IpAddr),
    /// A hidden name, for example `_7` (RFC 7239 §6.3).
    Hidden,
    /// `unknown`, an empty entry, or an invalid one.
    Unknown,
}

impl Hop {
    /// Reads `node [ ":" port ]` (RFC 7239 §6), for example `192.0.2.1:4711`, `[2001:db8::1]`, or
    /// `_7`. It also accepts an IPv6 address without brackets, which is common in
    /// `X-Forwarded-For`.
    pub(super) fn parse(text: &str) -> Self {
        if let Ok(address) = text.parse() {
            return Self::address(address);
        }
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Self::address(address.ip());
        }
        let (node, port) = match text.rsplit_once(':') {
            // A port can also be hidden, as in `[::1]:_7`.
            Some((node, port)) if is_hidden(port) || is_port(port) => (node, Some(port)),
            _ => (text, None),
        };
        if is_hidden(node) {
            return Self::Hidden;
        }
        let bare = node.strip_prefix('[').and_then(|node| node.strip_suffix(']'));
        match (bare, port) {
            (Some(v6), _) => v6.parse().map_or(Self::Unknown, |v6| Self::address(IpAddr::V6(v6))),
            (None, Some(_)) => {
                node.parse().map_or(Self::Unknown, |v4| Self::address(IpAddr::V4(v4)))
            }
            (None, None) => Self::Unknown,
        }
    }

    fn address(address: IpAddr) -> Self {
        Self::Address(address.to_canonical())
    }
}

fn is_hidden(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    text.strip_prefix('_').is_some_and(|name| !name.is_empty() && name.bytes().all(is_allowed))
}

fn is_port(text: &str) -> bool {
    (1..=5).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
}
