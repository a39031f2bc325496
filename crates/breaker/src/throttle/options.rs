//! The options of a policy that concern its rate limit.

use std::hash::RandomState;
use std::time::Duration;

use parking_lot::Mutex;

use super::Throttle;
use super::source::{IntoRateLimit, Source};
use crate::policy::builder::PolicyBuilder;

/// The key of a policy that has no name.
const DEFAULT_KEY: &str = "policy";

/// The names for which a registry counts a limit. Only those that have used tokens recently need memory.
const MAX_NAMES: usize = 1_000_000;

/// # Rate limit
impl PolicyBuilder {
    /// Keeps the attempts within the rate limit of the service (client-side throttling). Needs the feature `ratelimit`.
    ///
    /// ```
    /// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } pub use voussoir_ratelimit as ratelimit; }
    /// use std::time::Duration;
    /// use voussoir::breaker::{Policy, Retry};
    /// use voussoir::ratelimit::TokenBucket;
    ///
    /// # async fn translate(page: u32) -> std::io::Result<u32> { Ok(page) }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let api = Policy::builder()
    ///     .rate_limit(TokenBucket::per_second(50))
    ///     .retry(Retry::default().idempotent())
    ///     .timeout(Duration::from_secs(120))
    ///     .build()?;
    ///
    /// let calls = (0..60).map(|page| api.call_async(move |_| translate(page)));
    /// let pages = futures_util::future::try_join_all(calls).await?;
    /// assert_eq!(pages.len(), 60);
    /// # Ok(()) }
    /// ```
    ///
    /// | Argument | In a file | Who shares the quota |
    /// |---|---|---|
    /// | a limit | `rate_limit = "50/s"` | the clones of the policy |
    /// | a `Plan` | `rate_limit = ["50/s", "fixed 10000/day"]` | the clones of the policy |
    /// | a `RateLimiter`, or any other `RateLimit` | not possible | all users of that limiter with the same [key](Self::rate_limit_key) |
    /// | a `SharedLimiter` of `voussoir::redis` | not possible | all processes |
    ///
    /// # Waiting
    ///
    /// Each attempt takes tokens, including retries: one, or the [cost](crate::Policy::with_cost) of its call. Attempts
    /// wait in the order of their arrival. Retries and calls with a higher [priority](crate::Policy::with_priority) go
    /// first. A hedge does not wait: without a token, it is not sent. If you cancel a call that waits, it takes nothing.
    ///
    /// The wait counts toward the [`timeout`](Self::timeout), so raise that for large batches. It never counts toward
    /// the `attempt_timeout` or the circuit breaker. A call fails with [`RateLimited`](crate::RateLimited) if it gets
    /// no tokens while there is still time for an attempt, which is twice the recent latency. So in an overload, the
    /// excess calls are rejected (load shedding), and the others succeed.
    ///
    /// If you call on behalf of several clients, identify them with [`for_key`](crate::Policy::for_key). They then take
    /// turns by the cost of their calls, so one of them cannot fill the queue ahead of all others.
    ///
    /// An attempt keeps its permit of the bulkhead while it waits, so give the bulkhead a queue.
    ///
    /// # When the server asks for a wait
    ///
    /// One [`Refused`](crate::ErrorClass::Refused) with a `retry_after` pauses **all** calls of the policy in this
    /// process. Behind a load balancer, that happens only when the call has no other server left. To keep one tenant's
    /// refusal from pausing the others, give each its own policy. A server that sheds load with status 503 causes no
    /// pause, because its class is [`Unavailable`](crate::ErrorClass::Unavailable).
    ///
    /// | When | Effect |
    /// |---|---|
    /// | during the pause, for at most 60 s | no attempt starts; calls that cannot wait so long fail immediately |
    /// | for 10 s after it | attempts are evenly spaced at the rate of the limit, without a burst |
    /// | if the server accepts some of these, and asks again | the rate halves, down to an eighth, and then doubles every 10 s |
    /// | before the third and later attempts of a call | the spacing doubles, so that one call does not get all refusals |
    ///
    /// The retry of the refused call needs no [retry budget](crate::Retry::budget), because the pause prevents a storm.
    #[doc(alias("throttle", "pace", "quota", "client-side throttling"))]
    pub fn rate_limit<Kind>(mut self, limit: impl IntoRateLimit<Kind>) -> Self {
        self.rate_limit = Some(limit.into_source());
        self
    }

    /// Sets the key under which the [rate limit](Self::rate_limit) counts this policy.
    ///
    /// The default is `"policy"`, or the name of the policy in a [`PolicyRegistry`](crate::PolicyRegistry). So each
    /// name has a quota of its own, unless you set a key.
    pub fn rate_limit_key(mut self, key: impl Into<String>) -> Self {
        self.rate_limit_key = Some(key.into());
        self
    }

    /// Limits how long an attempt waits for the [rate limit](Self::rate_limit). With zero, it never waits.
    ///
    /// By default, only the timeout limits the wait, which suits batches. Set it if users wait for the calls. Otherwise,
    /// an overload makes the queue so long that callers who cancel early get no turn.
    pub fn rate_limit_max_wait(mut self, max_wait: Duration) -> Self {
        self.rate_limit_max_wait = Some(max_wait);
        self
    }

    /// Lets all policies with these options count in one limiter, so that a name keeps its count if a registry drops
    /// its policy, or cannot store it.
    pub(crate) fn with_shared_limiter(mut self) -> Self {
        let shared = |source: Source| Source::Limiter(source.limiter(&self.clock, MAX_NAMES));
        self.rate_limit = self.rate_limit.map(shared);
        self
    }

    /// Uses the name of a policy as its key, unless it has one.
    pub(crate) fn count_under(&mut self, name: &str) {
        self.rate_limit_key.get_or_insert_with(|| name.to_owned());
    }

    pub(crate) fn new_throttle(&self) -> Option<Throttle> {
        let source = self.rate_limit.as_ref()?;
        let key = self.rate_limit_key.as_deref().unwrap_or(DEFAULT_KEY);

        Some(Throttle {
            limiter: source.limiter(&self.clock, 1),
            key: key.to_owned(),
            client_hasher: RandomState::new(),
            max_wait: self.rate_limit_max_wait.unwrap_or(Duration::MAX),
            clock: self.clock.clone(),
            observer: self.observer.clone(),
            state: Mutex::default(),
        })
    }
}
