//! Finds the largest fields that a route accepts, by trying requests. If we took the size limits
//! from the system's `Description`, we would only test the limits that the author has thought of.

use super::Result;
use super::client::Client;
use super::request::{MAX_TEXT, ORDINARY_TEXT, Protocol, Request};
use super::route::Route;

/// The lengths to try, most of which are just below commonly used limits.
const LENGTHS: [usize; 15] = [
    ORDINARY_TEXT,
    48,
    100,
    230,
    480,
    950,
    1_950,
    3_950,
    7_900,
    15_000,
    60_000,
    250_000,
    1_000_000,
    2_000_000,
    MAX_TEXT,
];

/// The longest `Host` that a server is allowed to accept. No DNS name with a port is this long, and
/// the limit matters because systems copy `Host` into each URL in a response.
const MAX_HOST: usize = 300;

/// Returns the route's example request, padded as far as the server accepts. This pads the `{text}`
/// fields, the query, and the `Host`, `User-Agent`, and `Referer` headers.
pub(super) async fn request(scout: &Client, route: &Route) -> Result<Request> {
    let mut request = route.request.clone();
    while request.with_text(ORDINARY_TEXT).is_some() {
        let with_text = |length| request.with_text(length).expect("it has a `{text}`");
        let length = longest(scout, route, with_text).await?;
        request = with_text(length.unwrap_or(ORDINARY_TEXT));
    }

    if request.protocol == Protocol::Resp {
        return Ok(request);
    }

    // Pad the port with leading zeros, which makes `Host` longer while it still names this server.
    let server = scout.server(&request);
    let host = |length: usize| format!("{}:{}{}", server.ip(), "0".repeat(length), server.port());
    let with_host = |length| request.clone().header("host", &host(length));
    if let Some(length) = longest(scout, route, with_host).await? {
        ensure!(length <= MAX_HOST, "the server accepts a `Host` of {length} bytes");
        request = with_host(length);
    }

    let paddings: [fn(Request) -> Request; 3] = [
        |request| request.header("user-agent", "Firefox/{text}"),
        |request| request.header("referer", "https://example.com/{text}"),
        |mut request| {
            request.target.push(if request.target.contains('?') { '&' } else { '?' });
            request.target.push_str("padding={text}");
            request
        },
    ];

    for pad in paddings {
        let padded = pad(request.clone());
        let with_text = |length| padded.with_text(length).expect("it has a `{text}`");
        if let Some(length) = longest(scout, route, with_text).await? {
            ensure!(length < 1_000_000, "the server accepts {length} bytes in the request headers");
            request = with_text(length);
        }
    }
    Ok(request)
}

/// Returns the greatest of the `LENGTHS` that the server accepts, by binary search.
async fn longest(
    scout: &Client,
    route: &Route,
    with_length: impl Fn(usize) -> Request,
) -> Result<Option<usize>> {
    let mut accepted = None;
    let mut lengths = &LENGTHS[..];

    while !lengths.is_empty() {
        let middle = lengths.len() / 2;
        if is_accepted(scout, route, with_length(lengths[middle])).await? {
            accepted = Some(lengths[middle]);
            lengths = &lengths[middle + 1..];
        } else {
            lengths = &lengths[..middle];
        }
    }
    Ok(accepted)
}

async fn is_accepted(scout: &Client, route: &Route, request: Request) -> Result<bool> {
    let is_http = matches!(request.protocol, Protocol::Http1 | Protocol::Http2);
    // Send each attempt from a new address, to avoid the limits for anonymous clients. If the
    // server closes the connection instead of responding, that counts as a rejection.
    let Ok(response) = scout.moved().send(request).await else { return Ok(false) };
    ensure!(response.status != 500, "a large field got {response}");

    // An earlier attempt may have revoked the credentials (401), deleted the resource (404, 410),
    // or created it (409). These errors are not about the size, so count them as accepted.
    let is_used_up = is_http && matches!(response.status, 401 | 404 | 409 | 410);
    Ok(route.is_success(response.status) || is_used_up)
}
