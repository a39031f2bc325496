//! Hashes passwords, and limits how fast clients can guess them.

use argon2::Argon2;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use voussoir::breaker::Bulkhead;
use voussoir::ratelimit::{Decision, RateLimiter, TokenBucket};

use super::error::AccountError;

/// Runs Argon2 off the async threads.
pub(super) struct Hasher(Bulkhead);

impl Hasher {
    pub(super) fn new() -> Self {
        // Each hash takes a core and 19 MiB.
        Self(Bulkhead::builder(2).queue(128).build())
    }

    pub(super) async fn hash(&self, password: &str) -> Result<String, AccountError> {
        if !(1..=1024).contains(&password.len()) {
            return Err(AccountError::InvalidPassword);
        }
        let password = password.as_bytes().to_vec();
        let hash = self.run(move || Argon2::default().hash_password(&password)).await?;
        Ok(hash.map_err(AccountError::unavailable)?.to_string())
    }

    pub(super) async fn verify(
        &self,
        password: &str,
        hash: Option<String>,
    ) -> Result<bool, AccountError> {
        let password = password.as_bytes().to_vec();
        self.run(move || {
            let Some(hash) = hash else {
                // The time of the answer must not tell which names exist.
                let _ = std::hint::black_box(Argon2::default().hash_password(&password));
                return false;
            };
            Argon2::default().verify_password(&password, hash.as_str()).is_ok()
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, AccountError> {
        let permit = self.0.acquire_async().await.map_err(AccountError::unavailable)?;
        // The thread holds the permit, because it goes on if the client leaves.
        let work = tokio::task::spawn_blocking(move || (work(), permit).0);
        work.await.map_err(AccountError::unavailable)
    }
}

/// The wrong passwords that this node has seen. One client alone cannot use up the limit of a name, so it
/// cannot lock out a person at another address.
pub(super) struct Guesses {
    pairs: RateLimiter,
    clients: RateLimiter,
    names: RateLimiter,
}

impl Guesses {
    pub(super) fn new() -> Self {
        let limiter = |guesses| RateLimiter::new(TokenBucket::per_minute(guesses));
        Self { pairs: limiter(10), clients: limiter(60), names: limiter(100) }
    }

    pub(super) fn peek(&self, client: &str, name: &str) -> Result<(), AccountError> {
        allow(self.pairs.peek(&(client, name)))
    }

    /// Counts a guess before it is checked, so that parallel guesses cannot exceed the limit.
    pub(super) fn count(&self, client: &str, name: &str) -> Result<(), AccountError> {
        allow(self.pairs.check(&(client, name)))?;
        allow(self.clients.check(client))?;
        allow(self.names.check(name))
    }

    pub(super) fn refund(&self, client: &str, name: &str) {
        self.pairs.refund(&(client, name), 1);
        self.clients.refund(client, 1);
        self.names.refund(name, 1);
    }
}

fn allow(decision: Decision) -> Result<(), AccountError> {
    let Err(denied) = decision.into_result() else { return Ok(()) };
    Err(AccountError::TooManyGuesses(denied.retry_after_secs().unwrap_or(1)))
}
