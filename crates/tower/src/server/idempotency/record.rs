//! A response as the bytes that a store keeps.
//!
//! A record begins with the fingerprint of the request. If the response could be kept, a line with its status
//! follows, then two lines for each header, an empty line, and the body. Headers cannot contain line breaks.

use bytes::Bytes;
use http::{Response, StatusCode};
use http_body::Body;
use tower::BoxError;

use super::body::BufferedBody;
use crate::server::refusal::RefusalReason;

/// Returns whether a repeat must not run. The exceptions ask the client to sign in or to try again.
pub(super) fn is_final(status: StatusCode) -> bool {
    let status = status.as_u16();
    (200..500).contains(&status) && !matches!(status, 401 | 403 | 408 | 409 | 425 | 429)
}

/// Creates a record, which contains the response if that takes at most `limit` bytes.
pub(super) async fn new<B: Body<Data = Bytes, Error: Into<BoxError>>>(
    fingerprint: &str,
    response: &mut Response<BufferedBody<B>>,
    limit: usize,
) -> Vec<u8> {
    let mut head = format!("{}\n", response.status().as_str()).into_bytes();
    for (name, value) in response.headers() {
        head.extend([name.as_ref(), &b"\n"[..], value.as_bytes(), b"\n"].concat());
    }
    // A stream may never end, and its client expects each part at once.
    if response.body().size_hint().exact().is_some()
        && let Some(room) = limit.checked_sub(head.len() + 1)
        && let Ok(body) = response.body_mut().read(room).await
    {
        return [fingerprint.as_bytes(), &head, b"\n", body].concat();
    }
    fingerprint.into()
}

/// Returns the response for a request whose key has this record.
pub(super) fn replay<B>(
    record: &[u8],
    fingerprint: &str,
) -> Result<Response<BufferedBody<B>>, RefusalReason> {
    let response = record.strip_prefix(fingerprint.as_bytes());
    parse(response.ok_or(RefusalReason::IdempotencyKeyReused)?).ok_or(RefusalReason::AlreadyDone)
}

fn parse<B>(mut rest: &[u8]) -> Option<Response<BufferedBody<B>>> {
    let mut line = || {
        let end = rest.iter().position(|byte| *byte == b'\n')?;
        rest.split_off(..=end)?.get(..end)
    };
    let mut response = Response::builder().status(line()?);
    while let name @ [_, ..] = line()? {
        response = response.header(name, line()?);
    }
    response.header("idempotent-replayed", "true").body(BufferedBody::stored(rest)).ok()
}
