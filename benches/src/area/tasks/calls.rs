//! Calls with a timeout, retries, and a circuit breaker, on tokio.
//!
//! The results are CPU time. The server answers at the second poll, so that each call that reaches it
//! has to set its timer.

use core::cell::Cell;
use core::time::Duration;
use std::io::{self, ErrorKind};

use backon::{ExponentialBuilder, Retryable as _};
use failsafe::futures::CircuitBreaker as _;
use recloser::{AsyncRecloser, Recloser};
use tokio::time::timeout;
use voussoir::breaker::{
    Backoff, BreakerState, CircuitBreaker, CircuitBreakerBuilder, Policy, Retry,
};

use crate::harness::case::{Case, Contestant, Span, Timed};

const TIMEOUT: Duration = Duration::from_secs(2);
const FIRST_DELAY: Duration = Duration::from_millis(1);

pub(super) fn succeeding() -> Case {
    protected("protected call that succeeds", policy(CircuitBreaker::builder()), |_| true).into()
}

/// The breakers stay closed, and a retry repairs each failure.
pub(super) fn retried() -> Case {
    let name = "call to a server that fails 1 of 10 attempts";
    protected(name, policy(CircuitBreaker::builder()), |attempt| attempt % 10 != 9).into()
}

/// Measures an outage that has lasted long enough to open the breakers.
///
/// By default, ours would open only after a second, and soon probe the server. Here, it has the failure rate and the open time
/// of `recloser`, so that all contestants do the same work.
pub(super) fn failing() -> Case {
    let breaker = CircuitBreaker::builder().failure_rate(0.5).open_for(Duration::from_secs(30));
    let policy = policy(breaker);
    let case = protected("call to a server that fails, breaker open", policy.clone(), |_| false);

    for contestant in case.contestants() {
        contestant.run(Span { first: 0, count: 200 });
    }
    // The harness cannot tell a refused call from one that has failed.
    assert_eq!(policy.breaker().map(CircuitBreaker::state), Some(BreakerState::Open));
    case.denied().into()
}

fn protected(name: &str, policy: Policy, succeeds: fn(u64) -> bool) -> Timed {
    thread_local!(static ATTEMPTS: Cell<u64> = const { Cell::new(0) });
    let server = move || async move {
        tokio::task::yield_now().await;
        let attempt = ATTEMPTS.replace(ATTEMPTS.get() + 1);
        if succeeds(attempt) { Ok(()) } else { Err(io::Error::from(ErrorKind::ConnectionReset)) }
    };

    let ours = calling("voussoir", async move || policy.call_async(|_| server()).await.is_ok());

    let backoff =
        ExponentialBuilder::new().with_min_delay(FIRST_DELAY).with_max_times(2).with_jitter();
    let breaker = AsyncRecloser::from(Recloser::default());
    let recloser = calling("backon + recloser", async move || {
        let call = (|| breaker.call(server())).retry(backoff);
        let call = call.when(|error| matches!(error, recloser::Error::Inner(_)));
        matches!(timeout(TIMEOUT, call).await, Ok(Ok(())))
    });

    let breaker = failsafe::Config::new().build();
    let failsafe = calling("backon + failsafe", async move || {
        let call = (|| breaker.call(server())).retry(backoff);
        let call = call.when(|error| matches!(error, failsafe::Error::Inner(_)));
        matches!(timeout(TIMEOUT, call).await, Ok(Ok(())))
    });

    Timed::new(name, ours, vec![recloser, failsafe]).single()
}

fn policy(breaker: CircuitBreakerBuilder) -> Policy {
    let backoff = Backoff::exponential(FIRST_DELAY).jitter();
    Policy::builder()
        .timeout(TIMEOUT)
        .retry(Retry::new(backoff).max_attempts(3).idempotent())
        .breaker(breaker)
        .build()
        .expect("the options are valid")
}

/// Makes one call after the other.
fn calling(name: &str, call: impl AsyncFn() -> bool + Send + Sync + 'static) -> Contestant {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime without I/O");
    Contestant::looping(name, move |span| {
        runtime.block_on(async {
            let mut successes = 0;
            for _ in span.indices() {
                successes += u64::from(call().await);
            }
            successes
        })
    })
}
