//! Signatures as in the Standard Webhooks specification, for the webhooks that we send and for the
//! status callbacks that providers send to us.

use base64::prelude::{BASE64_STANDARD, Engine};
use common::time::now;
use hmac::{Hmac, KeyInit, Mac};
use http::HeaderMap;
use sha2::Sha256;

/// The allowed clock skew of a callback's timestamp, in seconds.
const TOLERANCE: u64 = 300;

#[derive(Clone, serde::Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Secret(Box<Hmac<Sha256>>);

impl TryFrom<String> for Secret {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let key = text.strip_prefix("whsec_").and_then(|key| BASE64_STANDARD.decode(key).ok());
        let mac = key.filter(|key| key.len() >= 24).and_then(|key| Hmac::new_from_slice(&key).ok());
        Ok(Self(
            mac.ok_or("invalid secret: expected whsec_ and at least 24 bytes in Base64")?.into(),
        ))
    }
}

impl Secret {
    pub(super) fn sign(&self, id: &str, time: i64, body: &[u8]) -> String {
        format!("v1,{}", BASE64_STANDARD.encode(self.mac(id, time, body).finalize().into_bytes()))
    }

    /// Returns whether a request is recent and was signed with this secret.
    pub(crate) fn verifies(&self, headers: &HeaderMap, body: &[u8]) -> bool {
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
        let Ok(time) = header("webhook-timestamp").parse::<i64>() else { return false };
        let mac = self.mac(header("webhook-id"), time, body);

        // Accept any of several signatures, because a sender that is rotating its secret signs with
        // both the old and the new one.
        let mut signatures = header("webhook-signature")
            .split(' ')
            .filter_map(|signature| BASE64_STANDARD.decode(signature.strip_prefix("v1,")?).ok());

        time.abs_diff(now() / 1000) <= TOLERANCE
            && signatures.any(|signature| mac.clone().verify_slice(&signature).is_ok())
    }

    fn mac(&self, id: &str, time: i64, body: &[u8]) -> Hmac<Sha256> {
        self.0.clone().chain_update(format!("{id}.{time}.")).chain_update(body)
    }
}
