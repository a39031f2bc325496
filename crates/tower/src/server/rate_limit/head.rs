use std::net::{IpAddr, SocketAddr};

use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Request, Uri};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

/// The bytes that proxies pass on in a target, but that [`Uri`] refuses or cuts off.
const NOT_IN_URI: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>').add(b'`');

/// The method, target, headers, and peer address of a request in any framework, for
/// [`RateLimitLayer::check`](crate::RateLimitLayer::check).
///
/// It takes strings and bytes, so your framework's version of the crate `http` does not matter. If
/// your framework has the [`Parts`] of `http` 1, you can also pass those.
///
/// ```
/// # mod voussoir { pub use voussoir_tower as tower; }
/// use voussoir::tower::RequestHead;
///
/// let head = RequestHead::new("POST", "/login?next=/")
///     .headers([("x-forwarded-for", "203.0.113.7")])
///     .peer(Some("10.0.0.1".parse()?));
/// # Ok::<(), std::net::AddrParseError>(())
/// ```
#[derive(Clone, Debug)]
pub struct RequestHead {
    pub(super) parts: Parts,
    pub(super) is_valid: bool,
}

impl RequestHead {
    /// Creates the head of a request without headers.
    ///
    /// `target` is the path and query **as the client sent them**, not decoded. It can also be an
    /// absolute URL or `*`. A request with another target or with an invalid method gets
    /// status 400.
    pub fn new(method: impl AsRef<str>, target: impl AsRef<[u8]>) -> Self {
        let target = target.as_ref();
        let method = Method::from_bytes(method.as_ref().as_bytes()).ok();
        let uri = Uri::try_from(percent_encode(target, NOT_IN_URI).to_string()).ok();
        // `Uri` reads any word as the name of a host.
        let uri = uri.filter(|uri| !uri.path().is_empty());
        let is_valid = method.is_some() && uri.is_some();

        let (mut parts, ()) = Request::new(()).into_parts();
        parts.method = method.unwrap_or_default();
        parts.uri = uri.unwrap_or_default();

        Self { parts, is_valid }
    }

    /// Adds headers. Pass all of them, with repeated headers in the order of the request: only the
    /// last `X-Forwarded-For` comes from your proxy.
    ///
    /// Headers with invalid names are ignored, and control characters in values become spaces.
    #[must_use]
    pub fn headers(
        mut self,
        headers: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Self {
        for (name, value) in headers {
            if let Ok(name) = HeaderName::from_bytes(name.as_ref()) {
                let value = header_value(value.as_ref());
                self.is_valid &= self.parts.headers.try_append(name, value).is_ok();
            }
        }

        self
    }

    /// Sets the address of the other end of the connection, or `None` for a Unix socket.
    ///
    /// Do not pass the "real IP" of your framework, which clients can often forge. To find clients
    /// behind proxies, call [`RateLimitLayer::clients`](crate::RateLimitLayer::clients).
    #[must_use]
    pub fn peer(mut self, peer: Option<IpAddr>) -> Self {
        match peer {
            Some(peer) => self.parts.extensions.insert(SocketAddr::new(peer, 0)),
            None => self.parts.extensions.remove(),
        };
        self
    }

    /// Adds a value, such as an authenticated account. The functions that you gave the layer find
    /// it in `request.extensions`.
    #[must_use]
    pub fn extension(mut self, value: impl Clone + Send + Sync + 'static) -> Self {
        self.parts.extensions.insert(value);
        self
    }
}

impl From<Parts> for RequestHead {
    fn from(parts: Parts) -> Self {
        Self { parts, is_valid: true }
    }
}

/// Keeps even an invalid line. Without the line of the proxy, an earlier line that the client
/// forged would count.
fn header_value(bytes: &[u8]) -> HeaderValue {
    HeaderValue::from_bytes(bytes).unwrap_or_else(|_| {
        let printable = bytes.iter().map(|byte| if byte.is_ascii_control() { b' ' } else { *byte });
        HeaderValue::try_from(printable.collect::<Vec<_>>())
            .unwrap_or_else(|_| HeaderValue::from_static(""))
    })
}
