//! Keeps a future that never has to wait from starving the futures around it.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

#[cfg(feature = "tokio")]
use tokio::task::coop;

/// Returns the result of `call`, or `None` if the timer fires first. A call that is ready
/// immediately starts no timer.
///
/// Use this function instead of `select` to limit a user's future. tokio's timers stay pending once
/// a task has used up its cooperative budget, so with `select`, a call that uses it up in each poll
/// would never time out.
pub fn race<F: Future + ?Sized>(
    mut call: Pin<&mut F>,
    mut timer: Pin<&mut impl Future<Output = ()>>,
) -> impl Future<Output = Option<F::Output>> {
    poll_fn(move |context| {
        #[cfg(feature = "tokio")]
        let can_progress = coop::has_budget_remaining();
        if let Poll::Ready(result) = call.as_mut().poll(context) {
            return Poll::Ready(Some(result));
        }

        // Exempt the timer only if this call has used up the budget. If the budget was gone before,
        // the call may have been unable to take a result that came in time, and gets another turn.
        #[cfg(feature = "tokio")]
        if can_progress && !coop::has_budget_remaining() {
            return Pin::new(&mut coop::unconstrained(timer.as_mut())).poll(context).map(|()| None);
        }
        timer.as_mut().poll(context).map(|()| None)
    })
}

/// Counts an operation toward the cooperative budget of a tokio task, and yields if that budget is
/// used up. Does nothing on other runtimes, or without the `tokio` feature.
///
/// Do not replace this with an unconditional yield. `PolicyLayer` would mistake that for a
/// redirect, and would no longer retry a POST that an inner policy has rejected.
pub async fn consume_budget() {
    #[cfg(feature = "tokio")]
    coop::consume_budget().await;
}
