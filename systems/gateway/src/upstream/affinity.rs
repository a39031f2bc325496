//! Session affinity (sticky sessions): a cookie that keeps sending a browser to the same upstream.

use http::header::COOKIE;
use http::{HeaderMap, HeaderValue};

/// The name of the cookie for one cluster.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Affinity(String);

impl Affinity {
    /// Creates the cookie's name by appending the cluster to `name`, unless the cluster is
    /// `default`. If all clusters of one site used the same name, their cookies would overwrite
    /// each other.
    pub(crate) fn new(name: &str, cluster: &str) -> Self {
        let is_special = |c: char| !c.is_ascii_alphanumeric() && !"-.".contains(c);
        match cluster {
            "default" => Self(name.to_owned()),
            _ => Self(format!("{name}-{}", cluster.replace(is_special, "_"))),
        }
    }

    /// Returns the id of the upstream that the request's cookie names.
    pub(crate) fn upstream<'a>(&self, request: &'a HeaderMap) -> Option<&'a str> {
        // Split the line as bytes, so that invalid UTF-8 in another cookie does not hide ours.
        let lines = request.get_all(COOKIE).iter().map(HeaderValue::as_bytes);
        lines.flat_map(|line| line.split(|byte| *byte == b';')).find_map(|cookie| {
            str::from_utf8(cookie).ok()?.trim().strip_prefix(&self.0)?.strip_prefix('=')
        })
    }

    /// Returns a cookie that names the upstream `id`, or `None` if the request already has that
    /// cookie.
    pub(crate) fn new_cookie(&self, id: &str, request: &HeaderMap) -> Option<HeaderValue> {
        if self.upstream(request) == Some(id) {
            return None;
        }

        let has_tls = request.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
        let secure = if has_tls { "; Secure" } else { "" };
        format!("{}={id}; Path=/; HttpOnly; SameSite=Lax{secure}", self.0).try_into().ok()
    }
}
