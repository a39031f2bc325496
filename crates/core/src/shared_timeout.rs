//! One timeout for several calls in a row. The rules of a request ask Redis one after another, and a slow server
//! must not delay the request once for each of them.

use std::cell::OnceCell;
use std::time::Duration;

use tokio::time::Instant;

tokio::task_local! {
    static FIRST_CALL: OnceCell<Instant>;
}

/// Lets all calls of a future that use [`time_left`] share their timeout.
pub fn share_timeout<F: Future>(calls: F) -> impl Future<Output = F::Output> {
    FIRST_CALL.scope(OnceCell::new(), calls)
}

/// Returns the part of `timeout` that earlier calls have left.
///
/// It is never zero, so the call is still sent. If the time was lost because this process is busy, the timer
/// fires late again, and the call gets its answer.
pub fn time_left(timeout: Duration) -> Duration {
    let now = Instant::now();
    let used = FIRST_CALL.try_with(|first| now - *first.get_or_init(|| now)).unwrap_or_default();
    timeout.saturating_sub(used).max(Duration::from_micros(1))
}
