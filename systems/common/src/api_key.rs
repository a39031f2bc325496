//! The one credential of a system without accounts.

use subtle::ConstantTimeEq;
use voussoir::ratelimit::{RateLimiter, TokenBucket};

use crate::problem::within_limit;
use crate::{ClientInfo, Problem};

/// Enough for an operator with a wrong key in a script, and far too few to find a key.
const GUESSES_PER_MINUTE: u32 = 30;

/// An API key, with brute-force protection: a node accepts 30 wrong keys per minute from each network.
#[allow(missing_debug_implementations)]
pub struct ApiKey {
    account: &'static str,
    key: String,
    guesses: RateLimiter,
}

impl ApiKey {
    /// Creates the key of `account`, which is the name under which its holders share their limits.
    pub fn new(account: &'static str, key: &str) -> Self {
        Self {
            account,
            key: key.to_owned(),
            guesses: RateLimiter::new(TokenBucket::per_minute(GUESSES_PER_MINUTE)),
        }
    }

    /// Returns whether `given` is the key. It must come from `Authorization` or `X-Api-Key`, because the request then
    /// [counts against the account](ClientInfo::verified).
    ///
    /// # Errors
    ///
    /// Returns status 429 after too many wrong keys, even for the right one. Otherwise, the response would still tell a
    /// client that its guess is right.
    pub fn verify(&self, given: &[u8], client: &ClientInfo) -> Result<bool, Problem> {
        if !bool::from(given.ct_eq(self.key.as_bytes())) {
            within_limit(self.guesses.check(client.network()), "wrong keys")?;
            return Ok(false);
        }

        within_limit(self.guesses.peek(client.network()), "wrong keys")?;
        client.verified(self.account);
        Ok(true)
    }
}
