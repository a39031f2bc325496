use alloc::sync::Arc;

use ::metrics::{SharedString, counter, describe_counter};

use crate::event::BreakerEvent;

/// Returns an observer that counts events with the crate `metrics`.
///
/// | metric | labels |
/// |---|---|
/// | `breaker_transitions_total` | `breaker`, `from`, `to` |
/// | `breaker_refusals_total` | `breaker` |
/// | `breaker_would_open_total` | `breaker` |
/// | `bulkhead_refusals_total` | `bulkhead`, `reason` |
/// | `retry_retries_total` | `retry`, `class` |
/// | `retry_calls_total` | `retry`, `outcome`: `success` or the name of a [`StopReason`](crate::StopReason) |
/// | `hedge_attempts_total`, `hedge_wins_total` | `hedge` |
///
/// ```
/// use voussoir_breaker::{CircuitBreaker, observe};
///
/// let breaker = CircuitBreaker::builder().observer(observe::metrics("payments")).build()?;
/// # Ok::<(), voussoir_breaker::ConfigError>(())
/// ```
pub fn metrics(name: impl Into<Arc<str>>) -> impl Fn(&BreakerEvent) + Send + Sync + 'static {
    describe_counter!("breaker_transitions_total", "State changes of circuit breakers.");
    describe_counter!("breaker_refusals_total", "Calls refused by circuit breakers.");
    describe_counter!("breaker_would_open_total", "Openings of breakers in metrics-only mode.");
    describe_counter!("bulkhead_refusals_total", "Calls refused by bulkheads.");
    describe_counter!("retry_retries_total", "Failed attempts that were retried.");
    describe_counter!("retry_calls_total", "Calls with retries, by outcome.");
    describe_counter!("hedge_attempts_total", "Additional attempts of slow calls.");
    describe_counter!("hedge_wins_total", "Additional attempts that answered first.");
    let name = SharedString::from(name.into());
    move |event| {
        let name = name.clone();
        let counter = match *event {
            BreakerEvent::StateChanged { from, to, .. } => counter!(
                "breaker_transitions_total",
                "breaker" => name, "from" => from.name(), "to" => to.name(),
            ),
            BreakerEvent::CircuitOpen(_) => counter!("breaker_refusals_total", "breaker" => name),
            BreakerEvent::WouldOpen(_) => counter!("breaker_would_open_total", "breaker" => name),
            BreakerEvent::BulkheadRefused(error) => counter!(
                "bulkhead_refusals_total",
                "bulkhead" => name, "reason" => error.name(),
            ),
            BreakerEvent::Retrying { class, .. } => {
                counter!("retry_retries_total", "retry" => name, "class" => class.name())
            }
            BreakerEvent::Succeeded { .. } => {
                counter!("retry_calls_total", "retry" => name, "outcome" => "success")
            }
            BreakerEvent::GaveUp { reason, .. } => {
                counter!("retry_calls_total", "retry" => name, "outcome" => reason.name())
            }
            BreakerEvent::HedgeStarted { .. } => counter!("hedge_attempts_total", "hedge" => name),
            BreakerEvent::HedgeWon { .. } => counter!("hedge_wins_total", "hedge" => name),
        };
        counter.increment(1);
    }
}
