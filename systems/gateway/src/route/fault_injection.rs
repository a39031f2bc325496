//! Fault injection: random delays and errors, to test how clients deal with them.

use crate::config::Faults;
use crate::protocol::problem::Problem;

/// Delays the request with probability `delay_rate`, and then fails it with probability
/// `error_rate`.
pub(crate) async fn inject(faults: Faults) -> Result<(), Problem> {
    if rand::random::<f64>() < faults.delay_rate {
        let more = faults.max_delay.saturating_sub(faults.min_delay).mul_f64(rand::random::<f64>());
        tokio::time::sleep(faults.min_delay.saturating_add(more)).await;
    }

    if rand::random::<f64>() < faults.error_rate { Err(Problem::InjectedFault) } else { Ok(()) }
}
