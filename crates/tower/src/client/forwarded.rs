//! Reads a line of the header `Forwarded` (RFC 7239 §4) from the right.
//!
//! The client can write anything to the left of the entries that proxies append. If we read from
//! the left, a quote that the client opened would hide the entry of the proxy. Read from the right,
//! it only spoils the client's own entry.

use super::hop::Hop;

/// No address with a port is longer, even if all its characters are escaped.
const LONGEST_NODE: usize = 64;

/// Returns the elements of a line, last one first, with the blanks around them.
pub(super) fn elements_from_the_right(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(line);
    std::iter::from_fn(move || {
        let line = rest?;
        let (before, element) = split_last(line);
        rest = before;
        Some(element)
    })
}

/// Splits `line` at its last comma outside of quotes.
fn split_last(line: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let mut quoted = false;
    for (at, byte) in line.iter().enumerate().rev() {
        match byte {
            b'"' if !is_escaped(&line[..at]) => quoted = !quoted,
            b',' if !quoted => return (Some(&line[..at]), &line[at + 1..]),
            _ => {}
        }
    }
    (None, line)
}

/// Returns whether the character after `before` is escaped: an odd number of backslashes precedes
/// it.
fn is_escaped(before: &[u8]) -> bool {
    before.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1
}

/// Reads the hop from an element such as `for=192.0.2.1;proto=https`. If any part of the element is
/// malformed, the hop is unknown.
pub(super) fn hop(element: &[u8]) -> Hop {
    let mut rest = element.trim_ascii();
    let mut hop = None;
    while !rest.is_empty() {
        let Some((name, value, after)) = pair(rest) else { return Hop::Unknown };
        if name.eq_ignore_ascii_case(b"for") {
            // Each parameter may occur at most once (RFC 7239 §4).
            if hop.is_some() {
                return Hop::Unknown;
            }
            hop = Some(value.hop());
        }
        rest = match after.trim_ascii_start() {
            [] => break,
            // The grammar forbids blanks around the semicolon, but they are common.
            [b';', after @ ..] => after.trim_ascii_start(),
            _ => return Hop::Unknown,
        };
    }
    hop.unwrap_or(Hop::Unknown)
}

/// The value of a parameter.
enum Value<'a> {
    Plain(&'a [u8]),
    /// The text between the quotes, with its escapes.
    Quoted(&'a [u8]),
}

impl Value<'_> {
    fn hop(&self) -> Hop {
        let mut room = [0; LONGEST_NODE];
        let plain = match self {
            Self::Plain(plain) => Some(*plain),
            Self::Quoted(quoted) => unescape(quoted, &mut room),
        };
        plain.and_then(|plain| std::str::from_utf8(plain).ok()).map_or(Hop::Unknown, Hop::parse)
    }
}

/// Reads the first `name=value`, and returns the rest of the text as well.
fn pair(text: &[u8]) -> Option<(&[u8], Value<'_>, &[u8])> {
    let equals = text.iter().position(|byte| *byte == b'=')?;
    let (name, value) = (&text[..equals], &text[equals + 1..]);
    if name.is_empty() || !name.iter().copied().all(is_token) {
        return None;
    }
    if let [b'"', quoted @ ..] = value {
        let end =
            (0..quoted.len()).find(|at| quoted[*at] == b'"' && !is_escaped(&quoted[..*at]))?;
        return Some((name, Value::Quoted(&quoted[..end]), &quoted[end + 1..]));
    }
    // Values with `:`, `[`, or `]` need quotes, but many proxies leave them out.
    let in_value = |byte: &u8| is_token(*byte) || b":[]".contains(byte);
    let end = value.iter().position(|byte| !in_value(byte)).unwrap_or(value.len());
    (end > 0).then(|| (name, Value::Plain(&value[..end]), &value[end..]))
}

/// Returns whether the byte is a `tchar` (RFC 9110 §5.6.2).
fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

/// Removes the backslashes from `quoted`. Returns `None` if the result does not fit into `room`.
fn unescape<'a>(quoted: &[u8], room: &'a mut [u8; LONGEST_NODE]) -> Option<&'a [u8]> {
    let mut length = 0;
    let mut bytes = quoted.iter();
    while let Some(byte) = bytes.next() {
        let plain = if *byte == b'\\' { bytes.next()? } else { byte };
        *room.get_mut(length)? = *plain;
        length += 1;
    }
    Some(&room[..length])
}
