//! Detects a fragment in the target of a request, as in `DELETE /photos/#1.jpg`.
//!
//! Such a target is invalid (RFC 9112, section 3.2), but hyper silently cuts the fragment off, so
//! the request would delete `/photos/`. The fragment is only visible in the bytes of the
//! connection. This module does not parse HTTP: it looks at the start of each read, so it misses a
//! request line that is pipelined or arrives in pieces.

use std::sync::Arc;

use http::Request;
use parking_lot::Mutex;

/// A request extension that says that the target had a fragment.
#[derive(Clone, Copy)]
pub(super) struct HadFragment;

/// Holds a connection's latest request line that contained a fragment, cut off before the `#`.
/// Clones share the stored line.
#[derive(Clone, Default)]
pub(super) struct FragmentDetector(Arc<Mutex<Option<Vec<u8>>>>);

impl FragmentDetector {
    pub(super) fn inspect(&self, read: &[u8]) {
        let method = read.iter().take_while(|byte| byte.is_ascii_uppercase()).count();
        if method == 0 || read.get(method) != Some(&b' ') {
            return;
        }

        let target = &read[method + 1..];
        if let Some(end) = target.iter().position(|byte| matches!(byte, b'#' | b' ' | b'\n'))
            && target[end] == b'#'
        {
            *self.0.lock() = Some(read[..=method + end].to_vec());
        }
    }

    /// Adds [`HadFragment`] to the request if its method and target match the recorded line. The
    /// comparison is needed because `inspect` may have recorded part of a body that only looks like
    /// a request line.
    pub(super) fn mark<B>(&self, request: &mut Request<B>) {
        let Some(line) = self.0.lock().take() else { return };
        if line == format!("{} {}", request.method(), request.uri()).as_bytes() {
            request.extensions_mut().insert(HadFragment);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_marked_only_if_its_own_request_line_had_a_url_fragment() {
        for (read, is_marked) in [
            ("DELETE /a/#b HTTP/1.1\r\n", true),
            ("DELETE /a/ HTTP/1.1\r\nx: #b", false),
            ("DELETE /other/#b HTTP/1.1\r\n", false),
            ("DELETE", false),
            ("", false),
        ] {
            let detector = FragmentDetector::default();
            let mut request = Request::delete("/a/").body(()).unwrap();

            detector.inspect(read.as_bytes());
            detector.mark(&mut request);

            assert_eq!(request.extensions().get::<HadFragment>().is_some(), is_marked, "{read}");
        }
    }
}
