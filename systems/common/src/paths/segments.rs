//! Splits paths into segments and compares them, with only the normalization of RFC 3986.

use percent_encoding::percent_decode_str as decoded;

/// Returns the segments of `path`, without a query or fragment.
///
/// It skips empty segments and resolves `.` and `..` (RFC 3986 §5.2.4), even if they are escaped.
pub(super) fn split(path: &str) -> Vec<&str> {
    let end = path.bytes().position(|byte| matches!(byte, b'?' | b'#')).unwrap_or(path.len());
    let mut segments = Vec::new();
    for segment in path[..end].split('/') {
        if is_dots(segment, b"..") {
            segments.pop();
        } else if !segment.is_empty() && !is_dots(segment, b".") {
            segments.push(segment);
        }
    }
    segments
}

/// Returns whether `segment` equals `dots` (`.` or `..`) after percent-decoding.
pub(super) fn is_dots(segment: &str, dots: &[u8]) -> bool {
    segment.starts_with(['.', '%']) && decoded(segment).eq(dots.iter().copied())
}

/// Returns whether two segments are equal after decoding.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    let is_escaped = |segment: &str| segment.as_bytes().contains(&b'%');
    one == other || ((is_escaped(one) || is_escaped(other)) && decoded(one).eq(decoded(other)))
}
