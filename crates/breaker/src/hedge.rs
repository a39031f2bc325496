mod attempts;
pub(crate) mod builder;
mod call;
mod latencies;

use core::time::Duration;

use voussoir_core::SystemClock;

use self::latencies::Latencies;
use crate::event::Observer;
use crate::retry_budget::RetryBudget;

/// Starts a slow call again while it is still running, and takes the first answer.
///
/// The slowest of many calls are mostly slow by bad luck: a full queue, a pause, a busy host. Dean
/// and Barroso ("The Tail at Scale", 2013) cut a 99.9th percentile from 1,800 ms to 74 ms with 2%
/// more requests.
///
/// Use it only for calls that may be made twice. A budget limits the extra load when all calls are
/// slow.
///
/// ```
/// # #[cfg(feature = "tokio")] {
/// use voussoir_breaker::{Hedge, TokioSleep};
///
/// # async fn fetch() -> Result<u32, std::io::Error> { Ok(7) }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let hedge = Hedge::builder().quantile(0.95).build()?;
/// assert_eq!(hedge.call_async(TokioSleep, |_attempt| fetch()).await?, 7);
/// # Ok(())
/// # }
/// # }
/// ```
#[derive(Debug)]
pub struct Hedge<C = SystemClock> {
    delay: Delay,
    max_hedges: u32,
    budget: RetryBudget,
    observer: Observer,
    pub(crate) clock: C,
}

/// How long to wait before starting another attempt.
#[derive(Debug)]
enum Delay {
    Fixed(Duration),
    Quantile(Latencies),
}

impl<C> Hedge<C> {
    /// Returns how long a call may take before another attempt starts, or `None` if there were too
    /// few calls to tell.
    pub fn delay(&self) -> Option<Duration> {
        match &self.delay {
            Delay::Fixed(delay) => Some(*delay),
            Delay::Quantile(latencies) => latencies.quantile(),
        }
    }
}
