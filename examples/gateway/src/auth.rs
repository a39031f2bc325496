//! Finds out who sends a request: with an API key in `X-Api-Key`, or with a JSON Web Token in
//! `Authorization`.

use std::collections::HashMap;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::config::Auth;
use crate::headers::AUTHENTICATED;
use crate::plan::Invalid;
use crate::problem::Problem;
use crate::token::TokenKeys;

pub(crate) const API_KEY: HeaderName = HeaderName::from_static("x-api-key");

/// A client that has proved its name.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) name: Arc<str>,
    /// Decides about the limit.
    pub(crate) plan: Option<Arc<str>>,
    pub(crate) scopes: Vec<String>,
}

/// Checks keys and tokens.
#[derive(Debug, Default)]
pub(crate) struct Authenticator {
    /// The clients by the SHA-256 hash of their keys.
    clients: HashMap<[u8; 32], Arc<Identity>>,
    tokens: Option<TokenKeys>,
}

impl Authenticator {
    /// Reads the keys.
    pub(crate) fn new(config: &Auth) -> Result<Self, Invalid> {
        let clients = config.keys.iter().map(|key| {
            let identity = Identity {
                name: Arc::clone(&key.name),
                plan: key.plan.clone(),
                scopes: key.scopes.clone(),
            };
            (key.sha256, Arc::new(identity))
        });
        let tokens = config.jwks.as_ref().map(|file| {
            let error = |error| Invalid::new("auth.jwks", format!("{}: {error}", file.display()));
            TokenKeys::read(file, config).map_err(error)
        });
        Ok(Self { clients: clients.collect(), tokens: tokens.transpose()? })
    }

    /// Returns the client that sends a request, or `None` if it does not say. Adds its name for
    /// upstreams, and removes its API key.
    pub(crate) fn identify(
        &self,
        headers: &mut HeaderMap,
    ) -> Result<Option<Arc<Identity>>, Problem> {
        if self.clients.is_empty() && self.tokens.is_none() {
            return Ok(None);
        }
        let identity = match headers.get(API_KEY) {
            Some(key) if !self.clients.is_empty() => {
                let hash = digest(&SHA256, key.as_bytes());
                let client = self.clients.get(hash.as_ref()).cloned();
                headers.remove(API_KEY);
                client.ok_or(Problem::Unauthorized("The API key is unknown."))?
            }
            _ => {
                let (Some(tokens), Some(token)) = (&self.tokens, bearer(headers)) else {
                    return Ok(None);
                };
                let invalid = Problem::Unauthorized("The token is invalid or has expired.");
                Arc::new(tokens.identify(token).ok_or(invalid)?)
            }
        };
        if let Ok(name) = HeaderValue::from_str(&identity.name) {
            headers.insert(AUTHENTICATED, name);
        }
        Ok(Some(identity))
    }
}

/// Returns the token in `Authorization`.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
