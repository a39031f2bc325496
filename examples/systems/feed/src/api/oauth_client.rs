//! The registration of an app.
//!
//! Everybody may register apps, so a table of them would grow without limit. Instead, the `client_id` contains the
//! registration. A changed id is just another app, and codes work only with the id for which they were issued.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use url::Url;

use super::params::Params;
use crate::error::{FeedError, Result};

const UNKNOWN: FeedError =
    FeedError::OAuth("invalid_client", "`client_id` or `client_secret` is wrong.");

#[derive(Serialize, Deserialize)]
pub(super) struct OAuthClient {
    pub(super) name: String,
    pub(super) redirect_uris: Vec<String>,
    secret_hash: String,
}

impl OAuthClient {
    pub(super) fn register(params: &Params, secret: &str) -> Result<Self> {
        let name = params.text("client_name", 100)?.to_owned();
        let uris = params.all("redirect_uris").flat_map(str::split_whitespace);
        let redirect_uris: Vec<_> = uris.map(String::from).collect();
        if name.is_empty() {
            return Err(FeedError::invalid("client_name", "1 to 100 characters"));
        }
        if !(1..=1000).contains(&redirect_uris.concat().len())
            || redirect_uris.iter().any(|uri| safe_url(uri).is_none())
        {
            return Err(FeedError::invalid(
                "redirect_uris",
                "URIs of sites or apps, with at most 1000 bytes",
            ));
        }
        Ok(Self { name, redirect_uris, secret_hash: hash(secret) })
    }

    /// Returns the app that a request names.
    pub(super) fn named(params: &Params) -> Result<Self> {
        let json = params.get("client_id").and_then(|id| BASE64_URL_SAFE_NO_PAD.decode(id).ok());
        json.and_then(|json| serde_json::from_slice(&json).ok()).ok_or(UNKNOWN)
    }

    /// Like `named`, but also checks the secret.
    pub(super) fn verified(params: &Params) -> Result<Self> {
        let (client, secret) =
            (Self::named(params)?, params.get("client_secret").unwrap_or_default());
        if client.secret_hash == hash(secret) { Ok(client) } else { Err(UNKNOWN) }
    }

    pub(super) fn id(&self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(serde_json::json!(self).to_string())
    }

    /// Returns the `redirect_uri` of a request. Checks it again, because the id may be handmade.
    pub(super) fn redirect(&self, params: &Params) -> Result<Url> {
        let known = self.redirect_uris.iter().find(|uri| params.get("redirect_uri") == Some(uri));
        let error =
            FeedError::OAuth("invalid_request", "The app has not registered this `redirect_uri`.");
        known.and_then(|uri| safe_url(uri)).ok_or(error)
    }
}

/// Apps have schemes of their own, so this function refuses only the schemes that browsers run themselves.
fn safe_url(uri: &str) -> Option<Url> {
    let refused = ["javascript", "vbscript", "data", "blob", "file", "filesystem", "about"];
    Url::parse(uri).ok().filter(|url| !refused.contains(&url.scheme()))
}

/// Returns the hash that PKCE calls `S256`.
pub(super) fn hash(secret: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(secret))
}
