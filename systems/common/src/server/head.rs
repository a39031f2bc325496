//! Size limits for the URI and the header fields, which handlers may store or echo in responses.

use axum::extract::Request;
use http::StatusCode;
use http::header::HOST;

use super::fragment::HadFragment;
use super::rejection::{Reason, Rejection};
use crate::Problem;

/// The maximum size in bytes of the request line and all header fields together, as in Node.js.
pub(super) const MAX_HEAD: usize = 16 << 10;

/// The maximum size in bytes of the URI and of each header value, as in nginx.
const MAX_LINE: usize = 8 << 10;

/// The maximum size of `Host`, which is enough for a DNS name of 253 bytes, its final dot, and a
/// port.
const MAX_HOST: usize = 260;

pub(super) fn check(request: &Request) -> Result<(), Rejection> {
    if request.extensions().get::<HadFragment>().is_some() {
        let detail = "Invalid `URI`: expected no fragment. Write `#` as `%23`.";
        let problem = Problem::new(StatusCode::BAD_REQUEST, "fragment", detail);
        return Err(Rejection { reason: Reason::Head, problem });
    }

    let uri = request.uri();
    let target = uri.path_and_query().map_or("", |target| target.as_str());
    within(StatusCode::URI_TOO_LONG, "URI", target.len(), MAX_LINE)?;

    let authority = uri.authority().map_or("", |authority| authority.as_str());
    within(StatusCode::BAD_REQUEST, "host", authority.len(), MAX_HOST)?;

    for (name, value) in request.headers() {
        if name == HOST {
            within(StatusCode::BAD_REQUEST, "host", value.len(), MAX_HOST)?;
        }
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        within(status, name.as_str(), value.len(), MAX_LINE)?;
    }

    Ok(())
}

fn within(status: StatusCode, what: &str, length: usize, max: usize) -> Result<(), Rejection> {
    if length <= max {
        return Ok(());
    }

    let detail = format!("Invalid `{what:.64}` of {length} bytes: expected at most {max} bytes.");
    Err(Rejection { reason: Reason::Head, problem: Problem::new(status, "too-long", detail) })
}
