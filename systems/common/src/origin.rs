//! Checks the origin of a request, against cross-site request forgery (CSRF) and DNS rebinding.
//!
//! [`JsonBody`](crate::JsonBody) and the module [`guard`](crate::guard) reject requests with these checks.

use std::net::IpAddr;

use http::header::{HOST, ORIGIN, REFERER};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue};

/// Returns whether a browser has sent a request for a page of another origin.
///
/// Browsers send `Sec-Fetch-Site` only to HTTPS and `localhost`. Without it, `Origin` or else `Referer` must
/// match `Host`. Other clients send none of the three. A page can also send a `GET` without any of them, so a
/// `GET` must not change anything.
pub fn is_foreign(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }

    let Some(page) = headers.get(ORIGIN).or_else(|| headers.get(REFERER)) else { return false };
    // `Origin: null` has no authority.
    authority(page).is_none_or(|page| Some(page) != host(headers))
}

/// Returns whether `Host` is an IP address, a private name such as `localhost`, or one of these names.
///
/// A foreign website can point its own name to the address of a console (DNS rebinding). For a browser, both
/// then have the same origin. IP addresses cannot be abused in this way, nor `*.localhost` and the names of
/// Compose and Kubernetes, which nobody can register.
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

/// Returns the origin that the client has used, such as `https://sho.rt`, or `None` if `Host` is invalid.
///
/// The client chooses the value, so use it only in the response to this client. It needs no escaping in HTML.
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
