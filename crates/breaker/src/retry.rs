pub(crate) mod attempts;
pub(crate) mod builder;
mod call;
pub(crate) mod config;

use alloc::sync::Arc;

use voussoir_core::SystemClock;

use self::config::RetryConfig;
use crate::event::Observer;
use crate::random::SharedRandom;
use crate::retry_budget::RetryBudget;

/// Repeats calls that fail.
///
/// By default, no work is done twice: only errors are retried after which the callee certainly did
/// nothing. If the work may be done twice, set [`idempotent`](crate::RetryBuilder::idempotent).
///
/// ```
/// use std::time::Duration;
/// use voussoir_breaker::{Backoff, Retry};
///
/// let backoff = Backoff::exponential(Duration::from_micros(50)).full_jitter();
/// let retry = Retry::builder(backoff).max_attempts(4).idempotent().build()?;
///
/// let mut answers = [Err("no"), Err("no"), Ok(42)].into_iter();
/// let answer = retry.call(std::thread::sleep, |_attempt| answers.next().unwrap());
/// assert_eq!(answer, Ok(42));
/// # Ok::<(), voussoir_breaker::ConfigError>(())
/// ```
///
/// To combine retries with a deadline or a circuit breaker, use a `Policy`.
#[derive(Debug)]
pub struct Retry<C = SystemClock> {
    pub(crate) config: RetryConfig,
    budget: Option<Arc<RetryBudget>>,
    observer: Observer,
    random: SharedRandom,
    pub(crate) clock: C,
}
