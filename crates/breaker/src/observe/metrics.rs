use std::sync::Arc;

use ::metrics::{SharedString, counter, describe_counter};

use crate::event::BreakerEvent;

/// Returns an observer that counts events with the crate `metrics`.
///
/// | metric | labels |
/// |---|---|
/// | `breaker_transitions_total` | `breaker`, `from`, `to` |
/// | `breaker_refusals_total` | `breaker` |
/// | `bulkhead_refusals_total` | `bulkhead`, `reason` |
/// | `policy_retries_total` | `policy`, `class` |
/// | `policy_calls_total` | `policy`, `outcome`: `success` or the name of a [`StopReason`](crate::StopReason) |
/// | `policy_timeouts_total`, `policy_hedges_total`, `policy_hedge_wins_total` | `policy` |
///
/// ```
/// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } }
/// use voussoir::breaker::{CircuitBreaker, observe};
///
/// let breaker = CircuitBreaker::builder().observer(observe::metrics("payments")).build()?;
/// # Ok::<(), voussoir_breaker::ConfigError>(())
/// ```
pub fn metrics(name: impl Into<Arc<str>>) -> impl Fn(&BreakerEvent) + Send + Sync + 'static {
    describe_counter!("breaker_transitions_total", "State changes of circuit breakers.");
    describe_counter!("breaker_refusals_total", "Calls refused by circuit breakers.");
    describe_counter!("bulkhead_refusals_total", "Calls refused by bulkheads.");
    describe_counter!("policy_retries_total", "Failed attempts that were retried.");
    describe_counter!("policy_calls_total", "Calls, by outcome.");
    describe_counter!("policy_hedges_total", "Additional attempts of slow calls.");
    describe_counter!("policy_hedge_wins_total", "Additional attempts that answered first.");
    describe_counter!("policy_timeouts_total", "Attempts that ran out of time.");
    let name = SharedString::from(name.into());
    move |event| {
        let name = name.clone();
        let counter = match *event {
            BreakerEvent::StateChanged { from, to } => counter!(
                "breaker_transitions_total",
                "breaker" => name, "from" => from.name(), "to" => to.name(),
            ),
            BreakerEvent::CircuitOpen(_) => counter!("breaker_refusals_total", "breaker" => name),
            BreakerEvent::BulkheadRefused(error) => counter!(
                "bulkhead_refusals_total",
                "bulkhead" => name, "reason" => error.name(),
            ),
            BreakerEvent::TimedOut { .. } => counter!("policy_timeouts_total", "policy" => name),
            BreakerEvent::Retrying { class, .. } => {
                counter!("policy_retries_total", "policy" => name, "class" => class.name())
            }
            BreakerEvent::Succeeded { .. } => {
                counter!("policy_calls_total", "policy" => name, "outcome" => "success")
            }
            BreakerEvent::GaveUp { reason, .. } => {
                counter!("policy_calls_total", "policy" => name, "outcome" => reason.name())
            }
            BreakerEvent::HedgeStarted => counter!("policy_hedges_total", "policy" => name),
            BreakerEvent::HedgeWon => counter!("policy_hedge_wins_total", "policy" => name),
        };
        counter.increment(1);
    }
}
