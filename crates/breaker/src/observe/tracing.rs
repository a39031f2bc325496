use std::sync::Arc;
use std::time::Duration;

use ::tracing::{Level, event};

use crate::event::BreakerEvent;
use crate::stats::BreakerState;

const TARGET: &str = "voussoir::breaker";

/// Returns an observer that logs events with the crate `tracing`.
///
/// | event | level |
/// |---|---|
/// | a closed breaker opens | `WARN` |
/// | another state change of a breaker | `INFO` |
/// | a change between open and half-open, which happens every few seconds during an outage | `DEBUG` |
/// | a refusal, a timeout, a retry, the end of all retries, an attempt of a hedge | `DEBUG` |
/// | a success after retries, a hedge that answered first | `TRACE` |
///
/// ```
/// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } }
/// use voussoir::breaker::{CircuitBreaker, observe};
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
        BreakerEvent::StateChanged { from, to } => {
            log_state_change(name, from, to);
        }
        BreakerEvent::CircuitOpen(open) => {
            let retry_after_ms = open.retry_after().map(millis);
            event!(target: TARGET, Level::DEBUG, breaker = name, refused = "open", retry_after_ms);
        }
        BreakerEvent::TimedOut { attempt } => {
            event!(target: TARGET, Level::DEBUG, policy = name, timed_out = attempt);
        }
        BreakerEvent::BulkheadRefused(error) => {
            event!(target: TARGET, Level::DEBUG, bulkhead = name, refused = error.name());
        }
        BreakerEvent::Retrying { attempt, class, delay } => {
            let (policy, class, delay_ms) = (name, class.name(), millis(delay));
            event!(target: TARGET, Level::DEBUG, policy, attempt, class, delay_ms);
        }
        BreakerEvent::Succeeded { attempts: 1 } => {}
        BreakerEvent::Succeeded { attempts } => {
            event!(target: TARGET, Level::TRACE, policy = name, attempts);
        }
        BreakerEvent::GaveUp { attempts, reason } => {
            event!(target: TARGET, Level::DEBUG, policy = name, attempts, reason = reason.name());
        }
        BreakerEvent::HedgeStarted => {
            event!(target: TARGET, Level::DEBUG, policy = name, hedge = "started");
        }
        BreakerEvent::HedgeWon => {
            event!(target: TARGET, Level::TRACE, policy = name, hedge = "won");
        }
    }
}

fn log_state_change(breaker: &str, old: BreakerState, new: BreakerState) {
    use BreakerState::{Closed, HalfOpen, Open};

    let from = old.name();
    let to = new.name();
    match (old, new) {
        (Closed, Open) => event!(target: TARGET, Level::WARN, breaker, from, to),
        (Open, HalfOpen) | (HalfOpen, Open) => {
            event!(target: TARGET, Level::DEBUG, breaker, from, to);
        }
        _ => event!(target: TARGET, Level::INFO, breaker, from, to),
    }
}

/// Rounds up to whole milliseconds.
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
