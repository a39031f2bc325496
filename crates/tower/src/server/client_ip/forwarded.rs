//! Reads a line of the header `Forwarded` (RFC 7239 §4) from the right.
//!
//! The client can write anything to the left of the entries that proxies append. If we read from
//! the left, a quote that the client opened would hide the entry of the proxy. Read from the right,
//! it only spoils the client's own entry.

use super::hop::Hop;

pub(super) fn hops(line: &[u8]) -> impl Iterator<Item = Hop> {
    rsplit_outside_quotes(line, b',').map(|element| hop(element).unwrap_or(Hop::Unknown))
}

/// Reads an element such as `for=192.0.2.1;proto=https`. Returns `None` unless it is a list of
/// `name=value` pairs with exactly one `for`.
fn hop(element: &[u8]) -> Option<Hop> {
    let mut node = None;
    // The grammar forbids whitespace around the semicolon, but it is common.
    let pairs = rsplit_outside_quotes(element, b';').map(<[u8]>::trim_ascii);
    for pair in pairs.filter(|pair| !pair.is_empty()) {
        let (name, value) = parameter(pair)?;
        // Each parameter may occur at most once (RFC 7239 §4).
        if name.eq_ignore_ascii_case(b"for") && node.replace(value).is_some() {
            return None;
        }
    }

    Some(Hop::parse(&node?))
}

fn parameter(pair: &[u8]) -> Option<(&[u8], Vec<u8>)> {
    let (name, rest) = pair.split_at(pair.iter().position(|byte| !is_token(*byte))?);
    // Values with `:`, `[`, or `]` need quotes, but many proxies leave them out.
    let is_plain = |byte: &u8| is_token(*byte) || b":[]".contains(byte);
    let value = match rest.strip_prefix(b"=")? {
        [b'"', quoted @ .., b'"'] => unescape(quoted)?,
        plain @ [_, ..] if plain.iter().all(is_plain) => plain.to_vec(),
        _ => return None,
    };

    (!name.is_empty()).then_some((name, value))
}

fn rsplit_outside_quotes(text: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut before = text;
    let mut is_quoted = false;

    // `rsplit` calls the closure once for each byte, from right to left, so `before` can track the
    // text to the left of the current byte.
    text.rsplit(move |byte| {
        before.split_off_last();
        is_quoted ^= *byte == b'"' && !is_escaped(before);
        *byte == separator && !is_quoted
    })
}

/// Returns whether `before` ends with an odd number of backslashes, which escape the next byte.
fn is_escaped(before: &[u8]) -> bool {
    before.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1
}

/// Returns whether the byte is a `tchar` (RFC 9110 §5.6.2).
fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

/// Unescapes the content of a quoted string. Returns `None` if it contains an unescaped quote.
fn unescape(quoted: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = quoted.iter();
    let mut plain = Vec::new();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => return None,
            b'\\' => plain.push(*bytes.next()?),
            _ => plain.push(*byte),
        }
    }
    Some(plain)
}
