//! Delays the rejections of a client that ignores them (a tarpit).
//!
//! A rejection costs almost as much CPU time as a request, and the runtime serves all tasks in turn. So a client that
//! immediately retries hundreds of rejected requests would delay every step of all other requests.

use std::time::Duration;

use voussoir::ratelimit::{RateLimiter, TokenBucket};

use crate::protocol::client::ClientKey;

/// The rejections that an address gets without a delay.
const PROMPT: TokenBucket = TokenBucket::per_second(200).burst(500);

const DELAY: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Tarpit(RateLimiter);

impl Tarpit {
    pub(crate) fn new() -> Self {
        Self(RateLimiter::new(PROMPT))
    }

    /// Counts a rejection, and waits if the client has had too many.
    pub(crate) async fn hold(&self, client: &ClientKey) {
        if !self.0.check(&client.text()).is_allowed() {
            tokio::time::sleep(DELAY).await;
        }
    }
}
