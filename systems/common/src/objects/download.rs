//! Responses with untrusted uploads: range requests (RFC 9110), and headers that keep them from
//! running scripts.

use std::ops::Range;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderValue, StatusCode, header};

/// The response to a `GET` with `Range`, `If-Range`, `If-Match`, and `If-None-Match`, with the
/// [`safe_headers`].
///
/// The content can come from anywhere: pass the bytes of [`range`](Self::range) to
/// [`response`](Self::response). The caller adds `Cache-Control`.
#[derive(Clone, Debug)]
pub struct Download {
    status: StatusCode,
    headers: HeaderMap,
    range: Range<u64>,
}

impl Download {
    /// Plans the response to a request. The `version` of the content becomes its `ETag`.
    pub fn new(request: &HeaderMap, size: u64, content_type: &str, version: Option<&str>) -> Self {
        let get = |name| request.get(name).map(text);
        let etag = version.map(quoted);
        let is_current = |tag: &str| Some(tag) == etag.as_deref();
        let tags = |name| {
            request.get_all(name).iter().flat_map(|line| text(line).split(',')).map(str::trim)
        };

        // WebDAV clients find tags without quotes in listings.
        let is_expected = |tag: &str| tag == "*" || is_current(&quoted(tag));
        let has_changed =
            request.contains_key(header::IF_MATCH) && !tags(header::IF_MATCH).any(is_expected);
        let is_known = tags(header::IF_NONE_MATCH)
            .any(|tag| tag == "*" || is_current(tag.trim_start_matches("W/")));
        let wanted = get(header::RANGE).filter(|_| get(header::IF_RANGE).is_none_or(is_current));

        let (status, range, part) = match wanted.and_then(|text| parse_range(text, size)) {
            _ if has_changed => (StatusCode::PRECONDITION_FAILED, 0..0, None),
            _ if is_known => (StatusCode::NOT_MODIFIED, 0..0, None),
            None => (StatusCode::OK, 0..size, None),
            Some(range) if range.is_empty() => {
                (StatusCode::RANGE_NOT_SATISFIABLE, 0..0, Some("*".to_owned()))
            }
            Some(Range { start, end }) => {
                (StatusCode::PARTIAL_CONTENT, start..end, Some(format!("{start}-{}", end - 1)))
            }
        };

        let length = (status != StatusCode::NOT_MODIFIED).then_some(range.end - range.start);
        let more = [
            (header::ACCEPT_RANGES, Some("bytes".to_owned())),
            (header::CONTENT_LENGTH, length.map(|length| length.to_string())),
            (header::CONTENT_RANGE, part.map(|part| format!("bytes {part}/{size}"))),
            (header::ETAG, etag),
        ];

        let mut headers = safe_headers(content_type);
        headers
            .extend(more.into_iter().filter_map(|(name, text)| Some((name, text?.parse().ok()?))));

        Self { status, headers, range }
    }

    /// Returns the bytes that the response contains. The range can be empty.
    pub fn range(&self) -> Range<u64> {
        self.range.clone()
    }

    /// Creates the response.
    pub fn response(self, content: impl Into<Body>) -> Response {
        (self.status, self.headers, content.into()).into_response()
    }
}

/// Returns the headers with which browsers show images (not SVG), audio, and video, and save all other
/// content as a file. The content type may come from the uploader.
pub fn safe_headers(content_type: &str) -> HeaderMap {
    // Browsers read `image/png;a=b,text/html` as HTML, so parameters and lists are dropped.
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/.+-".contains(&byte);
    // Pages could load an upload with one of these types, even if it is an attachment.
    let is_code = essence.contains("script") || essence == "text/css";
    let is_valid = essence.contains('/') && essence.bytes().all(is_plain) && !is_code;
    let is_media = ["image/", "audio/", "video/"].iter().any(|kind| essence.starts_with(kind));
    let is_shown = is_valid && is_media && !essence.contains("xml") && !essence.contains("svg");

    let text = HeaderValue::from_static;
    let content_type = essence.parse().ok().filter(|_| is_valid);
    // Without its origin, a video cannot load itself when it is opened in a tab.
    let policy = "default-src 'none'; media-src 'self'; style-src 'unsafe-inline'; \
                  sandbox allow-same-origin allow-downloads";

    HeaderMap::from_iter([
        (header::CONTENT_TYPE, content_type.unwrap_or(text("application/octet-stream"))),
        (header::CONTENT_DISPOSITION, text(if is_shown { "inline" } else { "attachment" })),
        (header::X_CONTENT_TYPE_OPTIONS, text("nosniff")),
        (header::CONTENT_SECURITY_POLICY, text(policy)),
    ])
}

/// A header that is not ASCII counts as empty, so that it matches no tag.
fn text(header: &HeaderValue) -> &str {
    header.to_str().unwrap_or_default()
}

fn quoted(tag: &str) -> String {
    format!("\"{}\"", tag.trim_matches('"'))
}

/// Returns `None` for invalid headers and for several ranges, which a server may ignore.
fn parse_range(text: &str, size: u64) -> Option<Range<u64>> {
    match text.strip_prefix("bytes=")?.split_once('-')? {
        ("", length) => Some(size.saturating_sub(length.parse().ok()?)..size),
        (first, "") => Some(first.parse().ok()?..size),
        (first, last) => {
            let first: u64 = first.parse().ok()?;
            let last: u64 = last.parse().ok()?;
            (first <= last).then_some(first..last.saturating_add(1).min(size))
        }
    }
}
