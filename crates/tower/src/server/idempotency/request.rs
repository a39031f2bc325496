//! The identity of a request: its key, and a fingerprint that tells a repeat from another request with that key.

use http::request::Parts;
use http::{HeaderMap, HeaderValue};
use sha1_smol::Sha1;

pub(super) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Removes the quotes of the key, and returns it. Returns `None` if it is missing, repeated, or invalid.
pub(super) fn unquote_key(headers: &mut HeaderMap) -> Option<HeaderValue> {
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let text = values.next().filter(|_| values.next().is_none())?.to_str().ok()?;
    // Escapes can stay, because each string has only one spelling (RFC 9651 §3.3.3).
    let text = text.strip_prefix('"').map_or(Some(text), |rest| rest.strip_suffix('"'))?;
    let key = HeaderValue::from_str(text).ok().filter(|key| (1..=255).contains(&key.len()))?;
    headers.insert(IDEMPOTENCY_KEY, key.clone());
    Some(key)
}

/// Returns a hash of the method, the path, the query, and the body. A repeat may go to another host.
pub(super) fn fingerprint(head: &Parts, body: &[u8]) -> String {
    let uri = &head.uri;
    // A nested router removes the prefix of the path.
    #[cfg(feature = "axum")]
    let uri = head.extensions.get::<axum::extract::OriginalUri>().map_or(uri, |whole| &whole.0);
    hash(format!("{} {}?{} {}", head.method, uri.path(), uri.query().unwrap_or(""), hash(body)))
}

/// SHA-1 is enough: an attacker must choose both inputs of a collision, and so confuses only their own requests.
pub(super) fn hash(bytes: impl AsRef<[u8]>) -> String {
    Sha1::from(bytes).digest().to_string()
}
