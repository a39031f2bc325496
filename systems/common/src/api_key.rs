//! An API key, for a system that needs a credential but has no accounts.

use subtle::ConstantTimeEq;
use voussoir::ratelimit::{RateLimiter, TokenBucket};

use crate::problem::within_limit;
use crate::{ClientInfo, Problem};

/// The number of wrong keys that a network can send per minute. This tolerates an operator's script
/// with a wrong key, but is far too few to guess a key.
const GUESSES_PER_MINUTE: u32 = 30;

/// An API key, with brute-force protection: on each node, a network can try 30 wrong keys per
/// minute.
#[allow(missing_debug_implementations)]
pub struct ApiKey {
    account: &'static str,
    key: String,
    guesses: RateLimiter,
}

impl ApiKey {
    /// Creates an API key. Everyone who uses the key shares the limits of one account, whose name
    /// is `account`.
    pub fn new(account: &'static str, key: &str) -> Self {
        Self {
            account,
            key: key.to_owned(),
            guesses: RateLimiter::new(TokenBucket::per_minute(GUESSES_PER_MINUTE)),
        }
    }

    /// Returns whether `given` is the key. After a match, requests with the same credential headers
    /// [count against the account's limits](ClientInfo::verified), so `given` must come from the
    /// `Authorization` or `X-Api-Key` header.
    ///
    /// # Errors
    ///
    /// Returns status 429 after too many wrong keys, even if `given` is correct. Otherwise, a
    /// client that is over the limit could still tell from the response that it has guessed the
    /// key.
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
