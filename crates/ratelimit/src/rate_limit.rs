//! The interface between layers and a limiter, whether it counts in this process or in Redis.

use std::fmt;
use std::pin::Pin;

use voussoir_core::ConfigError;

use crate::decision::Decision;
use crate::limiter::RateLimiter;
use crate::plan::Plan;

/// A limiter with texts as keys: a [`RateLimiter`], the `SharedLimiter` of `voussoir::redis`, or your own.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// use voussoir::ratelimit::{RateLimit, RateLimiter, TokenBucket};
///
/// let limiter: Box<dyn RateLimit> = Box::new(RateLimiter::new(TokenBucket::per_second(10)));
/// let (decision, plan) = limiter.check("ada", None, 1).get().await;
/// assert_eq!((decision.remaining(), plan.name()), (9, "default"));
/// # }
/// ```
pub trait RateLimit: Send + Sync + 'static {
    /// Decides on a request of cost `n`, and counts it if it is allowed. An unknown plan counts as the first one.
    ///
    /// Also returns the plan that decided, so that headers fit the decision while the plans change.
    fn check(&self, key: &str, plan: Option<&str>, n: u32) -> Answer<(Decision, Plan)>;

    /// Returns `n` tokens to `key` for a request that was counted but not served.
    fn refund(&self, key: &str, plan: Option<&str>, n: u32) -> Answer<()>;

    /// Replaces all plans. Used tokens stay used, at least in limits that keep their algorithm and period.
    ///
    /// # Errors
    ///
    /// Returns an error if the plans are invalid. The limiter then keeps its plans.
    fn reconfigure(&self, plans: Vec<Plan>) -> Result<(), ConfigError>;
}

/// The result of a [`RateLimit`]. Only a limiter that asks a server needs to allocate a future.
#[must_use = "a limiter may do nothing until you await `get`"]
#[non_exhaustive]
pub enum Answer<T> {
    /// The limiter knows the result.
    Now(T),
    /// The limiter asks a server.
    Later(Pin<Box<dyn Future<Output = T> + Send>>),
}

impl<T> Answer<T> {
    /// Waits for the result.
    pub async fn get(self) -> T {
        match self {
            Self::Now(result) => result,
            Self::Later(future) => future.await,
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for Answer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now(result) => f.debug_tuple("Now").field(result).finish(),
            Self::Later(_) => f.write_str("Later(..)"),
        }
    }
}

impl RateLimit for RateLimiter {
    fn check(&self, key: &str, plan: Option<&str>, n: u32) -> Answer<(Decision, Plan)> {
        Answer::Now(self.check_and_notify(key, plan, n))
    }

    fn refund(&self, key: &str, plan: Option<&str>, n: u32) -> Answer<()> {
        self.refund_plan(key, plan, n);
        Answer::Now(())
    }

    fn reconfigure(&self, plans: Vec<Plan>) -> Result<(), ConfigError> {
        self.reconfigure(plans)
    }
}

/// Lets a service choose its limiter at run time, for example in memory or in Redis.
impl RateLimit for Box<dyn RateLimit> {
    fn check(&self, key: &str, plan: Option<&str>, n: u32) -> Answer<(Decision, Plan)> {
        (**self).check(key, plan, n)
    }

    fn refund(&self, key: &str, plan: Option<&str>, n: u32) -> Answer<()> {
        (**self).refund(key, plan, n)
    }

    fn reconfigure(&self, plans: Vec<Plan>) -> Result<(), ConfigError> {
        (**self).reconfigure(plans)
    }
}
