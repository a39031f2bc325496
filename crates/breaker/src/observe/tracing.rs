use alloc::sync::Arc;
use core::time::Duration;

use ::tracing::{Level, event};

use crate::breaker::state::BreakerState;
use crate::event::BreakerEvent;

const TARGET: &str = "voussoir::breaker";

/// Returns an observer that logs events with the crate `tracing`.
///
/// | event | level |
/// |---|---|
/// | a breaker opens, or would open in metrics-only mode | `WARN` |
/// | another state change of a breaker | `INFO` |
/// | a refusal, a retry, the end of all retries, an attempt of a hedge | `DEBUG` |
/// | a success after retries, a hedge that answered first | `TRACE` |
///
/// ```
/// use voussoir_breaker::{CircuitBreaker, observe};
///
/// let breaker = CircuitBreaker::builder().observer(observe::tracing("payments")).build()?;
/// # Ok::<(), voussoir_breaker::ConfigError>(())
/// ```
pub fn tracing(name: impl Into<Arc<str>>) -> impl Fn(&BreakerEvent) + Send + Sync + 'static {
    let name = name.into();
    move |event| log(&name, event)
}

fn log(name: &str, event: &BreakerEvent) {
    match *event {
        BreakerEvent::StateChanged { from, to, generation } => {
            let (breaker, from, opens) = (name, from.name(), to == BreakerState::Open);
            let to = to.name();
            if opens {
                event!(target: TARGET, Level::WARN, breaker, from, to, generation);
            } else {
                event!(target: TARGET, Level::INFO, breaker, from, to, generation);
            }
        }
        BreakerEvent::CircuitOpen(open) => {
            let retry_after_ms = open.retry_after().map(millis);
            event!(target: TARGET, Level::DEBUG, breaker = name, refused = "open", retry_after_ms);
        }
        BreakerEvent::WouldOpen(stats) => {
            let (calls, failures, slow) = (stats.calls, stats.failures, stats.slow);
            let (breaker, would_open) = (name, true);
            event!(target: TARGET, Level::WARN, breaker, would_open, calls, failures, slow);
        }
        #[cfg(feature = "std")]
        BreakerEvent::BulkheadRefused(error) => {
            event!(target: TARGET, Level::DEBUG, bulkhead = name, refused = error.name());
        }
        BreakerEvent::Retrying { attempt, class, delay } => {
            let (retry, class, delay_ms) = (name, class.name(), millis(delay));
            event!(target: TARGET, Level::DEBUG, retry, attempt, class, delay_ms);
        }
        BreakerEvent::Succeeded { attempts: 1 } => {}
        BreakerEvent::Succeeded { attempts } => {
            event!(target: TARGET, Level::TRACE, retry = name, attempts);
        }
        BreakerEvent::GaveUp { attempts, reason } => {
            event!(target: TARGET, Level::DEBUG, retry = name, attempts, reason = reason.name());
        }
        BreakerEvent::HedgeStarted { attempt } => {
            event!(target: TARGET, Level::DEBUG, hedge = name, started = attempt);
        }
        BreakerEvent::HedgeWon { attempt } => {
            event!(target: TARGET, Level::TRACE, hedge = name, won = attempt);
        }
    }
}

/// Rounds up to whole milliseconds.
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
