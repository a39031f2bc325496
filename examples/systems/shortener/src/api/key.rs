//! The API key of the team, which is the only credential of the system.

use common::ClientInfo;
use common::problem::within_limit;
use http::HeaderMap;
use subtle::ConstantTimeEq;
use voussoir::ratelimit::{RateLimiter, TokenBucket};

use crate::error::Result;

pub(super) const HEADER: &str = "x-api-key";

pub(crate) struct ApiKey {
    key: Option<String>,
    /// The wrong keys of each network.
    guesses: RateLimiter,
}

impl ApiKey {
    pub(crate) fn new(key: Option<String>) -> Self {
        Self { key, guesses: RateLimiter::new(TokenBucket::per_minute(30)) }
    }

    /// Returns whether a request has the key.
    ///
    /// After too many wrong keys, the right one is refused, too. Otherwise, the response would still tell a client that
    /// its guess is right.
    pub(super) fn verify(&self, headers: &HeaderMap, client: &ClientInfo) -> Result<bool> {
        let given = headers.get(HEADER).filter(|given| !given.is_empty());
        let Some((given, key)) = given.zip(self.key.as_ref()) else { return Ok(false) };

        if !bool::from(given.as_bytes().ct_eq(key.as_bytes())) {
            within_limit(self.guesses.check(client.network()), "wrong keys")?;
            return Ok(false);
        }

        within_limit(self.guesses.peek(client.network()), "wrong keys")?;
        // From now on, the team has its own share, which others behind the same address cannot use up.
        client.verified("team");
        Ok(true)
    }
}
