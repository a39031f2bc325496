//! Brute-force protection: rate limits password guesses, without letting the attacker lock the owner out.
//!
//! | Wrong passwords per minute and node | a stranger | a known network | a known browser |
//! |---|---|---|---|
//! | from one client for one account | 10 | 10 | 10 |
//! | from one network | 60 | 60 | |
//! | for one account | 100 | | |
//!
//! A network or a browser is known after it has signed in to the account. Browsers prove it with a device cookie, as
//! OWASP describes in "Slow Down Online Guessing Attacks with Device Cookies".

use std::time::Duration;

use voussoir::ratelimit::{Decision, RateLimiter, TokenBucket};

use super::account::{Account, TokenHash};
use super::directory::Accounts;
use super::error::AccountError;
use crate::db::sql;

/// How long a browser or a network stays known.
pub(super) const KNOWN_FOR: Duration = Duration::from_secs(365 * 24 * 3600);

/// The number of browsers, and of networks, that an account remembers.
const MAX_KNOWN: i64 = 20;

/// The keys that each limiter can hold. It takes about half as many new keys to make a full limiter forget an account
/// again, which is 20,000 requests for each of the account's 100 guesses. Only recently used keys need memory.
const MAX_KEYS: usize = 4_000_000;

/// What an account knows of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Stranger,
    KnownNetwork,
    KnownBrowser,
}

/// A client that tries a password.
#[derive(Clone)]
pub(super) struct Guesser {
    /// The hash of the device cookie for a known browser, and otherwise the network.
    pub(super) id: String,
    pub(super) account: String,
    pub(super) standing: Standing,
}

/// The wrong passwords that this node has seen.
pub(super) struct Guesses {
    pairs: RateLimiter,
    networks: RateLimiter,
    accounts: RateLimiter,
    warnings: RateLimiter,
}

impl Guesses {
    pub(super) fn new() -> Self {
        let limiter = |guesses| {
            let options = RateLimiter::builder(TokenBucket::per_minute(guesses)).max_keys(MAX_KEYS);
            options.build().expect("the options are valid")
        };

        Self {
            // More typos than a user makes.
            pairs: limiter(10),
            // An office shares one address.
            networks: limiter(60),
            // More than one network may guess, so it cannot lock an account alone.
            accounts: limiter(100),
            warnings: limiter(1),
        }
    }

    pub(super) fn peek(&self, Guesser { id, account, .. }: &Guesser) -> Result<(), AccountError> {
        allow(self.pairs.peek(&(id, account)))
    }

    /// Counts a guess before it is checked, so that parallel guesses cannot exceed the limit.
    pub(super) fn count(&self, guesser: &Guesser) -> Result<(), AccountError> {
        let Guesser { id, account, standing } = guesser;

        allow(self.pairs.check(&(id, account)))?;
        if *standing != Standing::KnownBrowser {
            allow(self.networks.check(id))?;
        }
        if *standing == Standing::Stranger {
            allow(self.accounts.check(account)).inspect_err(|_| self.warn(account))?;
        }

        Ok(())
    }

    /// Refunds a guess that was not wrong.
    pub(super) fn refund(&self, Guesser { id, account, standing }: &Guesser) {
        self.pairs.refund(&(id, account), 1);
        if *standing != Standing::KnownBrowser {
            self.networks.refund(id, 1);
        }
        if *standing == Standing::Stranger {
            self.accounts.refund(account, 1);
        }
    }

    fn warn(&self, account: &str) {
        if self.warnings.check(account).is_allowed() {
            tracing::warn!(
                account,
                "many networks guess the password, so only known browsers and networks can sign in"
            );
        }
    }
}

fn allow(decision: Decision) -> Result<(), AccountError> {
    let Err(denied) = decision.into_result() else { return Ok(()) };
    Err(AccountError::TooManyGuesses(denied.retry_after_secs().unwrap_or(1)))
}

impl Accounts {
    /// Remembers the hash of a device cookie or of a network, and forgets the oldest one.
    pub(super) async fn remember(
        &self,
        Account { name, generation, .. }: &Account,
        hash: &TokenHash,
        is_browser: bool,
    ) -> Result<(), AccountError> {
        let insert = sql!(
            "insert into account_devices(account, hash, is_browser, expires)
             select name, :hash, :is_browser, now_ms() + :lifetime from accounts
             where name = :name and generation = :generation
             on conflict (account, hash) do update set expires = excluded.expires",
            name,
            generation,
            hash,
            is_browser,
            lifetime = KNOWN_FOR
        );
        let trim = sql!(
            "delete from account_devices where account = :name and hash in (
                 select hash from account_devices where account = :name and is_browser = :is_browser
                 order by expires desc limit 100 offset :kept)",
            name,
            is_browser,
            kept = MAX_KNOWN
        );

        let mut tx = self.0.db.begin().await?;
        tx.execute(insert).await?;
        tx.execute(trim).await?;
        Ok(tx.commit().await?)
    }
}
