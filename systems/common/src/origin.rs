//! Checks the origin of a request, against cross-site request forgery (CSRF) and DNS rebinding.
//!
//! [`JsonBody`](crate::JsonBody) and the [`guard`](crate::guard) module use these checks to reject
//! requests.

use std::net::IpAddr;

use http::header::{HOST, ORIGIN, REFERER};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue};

/// Returns whether a browser has sent this request on behalf of a page from another origin.
///
/// Browsers only send `Sec-Fetch-Site` to HTTPS servers and to `localhost`. If that header is
/// missing, `Origin` (or else `Referer`) must match `Host`. A request without `Sec-Fetch-Site`,
/// `Origin`, and `Referer` is allowed, because clients other than browsers do not send them. A page
/// can also send a `GET` without any of them, so a `GET` must never change anything.
pub fn is_foreign(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }

    let Some(page) = headers.get(ORIGIN).or_else(|| headers.get(REFERER)) else { return false };
    // `Origin: null` has no authority, and thus counts as foreign.
    authority(page).is_none_or(|page| Some(page) != host(headers))
}

/// Returns whether `Host` is an IP address, a private name such as `localhost`, or one of `names`.
///
/// A foreign website can point its own domain at the address of a console (DNS rebinding). The
/// browser then treats the website and the console as the same origin. This attack does not work
/// with IP addresses, with `*.localhost`, or with the internal names of Docker Compose and
/// Kubernetes, because nobody can register those.
pub fn has_known_host(headers: &HeaderMap, names: &[String]) -> bool {
    host(headers).is_some_and(|host| {
        let host = host.host().trim_matches(['[', ']']);
        host.parse::<IpAddr>().is_ok()
            || !host.contains('.')
            || [".localhost", ".svc", ".cluster.local", ".internal"]
                .iter()
                .any(|end| host.ends_with(end))
            || names.iter().any(|name| host.eq_ignore_ascii_case(name))
    })
}

/// Returns the origin that the client has used, such as `https://sho.rt`, or `None` if `Host` is
/// invalid.
///
/// The client chooses the value, so use it only in the response to this client. It needs no
/// escaping in HTML.
pub fn own(headers: &HeaderMap) -> Option<String> {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "._-:[]".contains(c);
    let host = host(headers).filter(|host| host.as_str().chars().all(is_safe))?;
    let is_secure = headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    Some(format!("{}://{host}", if is_secure { "https" } else { "http" }))
}

fn host(headers: &HeaderMap) -> Option<Authority> {
    Authority::try_from(headers.get(HOST)?.as_bytes()).ok()
}

fn authority(url: &HeaderValue) -> Option<Authority> {
    let (_scheme, rest) = url.to_str().ok()?.split_once("://")?;
    rest.split('/').next()?.parse().ok()
}
