//! Calls with a timeout, retries, and a circuit breaker, on tokio.
//!
//! The results measure CPU time. The simulated server answers only on the second poll, so that each
//! call that reaches the server has to register its timeout timer.

use core::cell::Cell;
use core::time::Duration;
use std::io::{self, ErrorKind};
use std::time::Instant;

use backon::{ExponentialBuilder, Retryable as _};
use failsafe::futures::CircuitBreaker as _;
use recloser::{AsyncRecloser, Recloser};
use tokio::time::timeout;
use tower::retry::budget::{Budget as _, TpsBudget};
use voussoir::breaker::{
    Backoff, BreakerState, CircuitBreaker, CircuitBreakerBuilder, Policy, PolicyBuilder, Retry,
    observe,
};

use crate::harness::case::{Case, Contestant, Span, Timed};
use crate::harness::recorder;

const TIMEOUT: Duration = Duration::from_secs(2);
const FIRST_DELAY: Duration = Duration::from_millis(1);

pub(super) fn succeeding() -> Case {
    protected("protected call that succeeds", policy(CircuitBreaker::builder()), |_| true).into()
}

/// Measures a server that fails one attempt in ten. The breakers stay closed, and a retry makes up
/// for each failure.
pub(super) fn retried() -> Case {
    let name = "call to a server that fails 1 of 10 attempts";
    protected(name, policy(CircuitBreaker::builder()), |attempt| attempt % 10 != 9).into()
}

/// Measures an outage that has lasted long enough to open the breakers.
///
/// By default, our breaker would open only after a second, and would soon probe the server. Here,
/// we configure it with the same failure rate and open duration as the `recloser` crate, so that
/// all compared crates do the same work.
pub(super) fn failing() -> Case {
    let breaker = CircuitBreaker::builder().failure_rate(0.5).open_for(Duration::from_secs(30));
    let policy = policy(breaker);
    let case = protected("call to a server that fails, breaker open", policy.clone(), |_| false);

    for contestant in case.contestants() {
        contestant.run(Span { first: 0, count: 200 });
    }
    // Check that the breaker has really opened, because the harness cannot tell a rejected call
    // from a failed one.
    assert_eq!(policy.breaker().map(CircuitBreaker::state), Some(BreakerState::Open));
    case.denied().into()
}

/// Measures calls with metrics turned on: both voussoir and the other crates count each call, and
/// record its latency in a histogram.
pub(super) fn with_metrics() -> Case {
    recorder::install();
    let policy = options(CircuitBreaker::builder()).observer(observe::metrics("server"));
    let ours = ours(policy.build().expect("the options are valid"), |_| true);

    let calls = metrics::counter!("calls");
    let latencies = metrics::histogram!("latencies");
    let call = with_recloser(Some(TpsBudget::default()), |_| true);
    let peer = Contestant::calling("backon + recloser", async move || {
        let start = Instant::now();
        let is_success = call().await;
        calls.increment(1);
        latencies.record(start.elapsed());
        is_success
    });

    Timed::new("protected call with metrics", ours, vec![peer]).single().into()
}

/// Compares our policy with a backon setup that has no retry budget, which is how backon is often
/// used.
pub(in crate::area) fn against_no_budget() -> Case {
    let ours = ours(policy(CircuitBreaker::builder()), |_| true);
    let peer = Contestant::calling("backon + recloser", with_recloser(None, |_| true));
    Timed::new("protected call, against peers without a budget", ours, vec![peer]).single().into()
}

/// A function that decides, from an attempt's number, whether the attempt succeeds.
type Succeeds = fn(u64) -> bool;

/// Compares our policy with backon combined with a circuit breaker crate. Our policy has a retry
/// budget, so backon gets tower's `TpsBudget` to match.
fn protected(name: &str, policy: Policy, succeeds: Succeeds) -> Timed {
    let budget = || Some(TpsBudget::default());
    let peers = vec![
        Contestant::calling("backon + recloser", with_recloser(budget(), succeeds)),
        Contestant::calling("backon + failsafe", with_failsafe(budget(), succeeds)),
    ];
    Timed::new(name, ours(policy, succeeds), peers).single()
}

async fn server(succeeds: Succeeds) -> io::Result<()> {
    thread_local!(static ATTEMPTS: Cell<u64> = const { Cell::new(0) });

    tokio::task::yield_now().await;
    let attempt = ATTEMPTS.replace(ATTEMPTS.get() + 1);
    if succeeds(attempt) { Ok(()) } else { Err(io::Error::from(ErrorKind::ConnectionReset)) }
}

fn ours(policy: Policy, succeeds: Succeeds) -> Contestant {
    let call = async move || policy.call_async(|_| server(succeeds)).await.is_ok();
    Contestant::calling("voussoir", call)
}

fn with_recloser(budget: Option<TpsBudget>, succeeds: Succeeds) -> impl AsyncFn() -> bool {
    let breaker = AsyncRecloser::from(Recloser::default());
    async move || {
        let has_run = |error: &_| matches!(error, recloser::Error::Inner(_));
        retry_with_backon(budget.as_ref(), || breaker.call(server(succeeds)), has_run).await
    }
}

fn with_failsafe(budget: Option<TpsBudget>, succeeds: Succeeds) -> impl AsyncFn() -> bool {
    let breaker = failsafe::Config::new().build();
    async move || {
        let has_run = |error: &_| matches!(error, failsafe::Error::Inner(_));
        retry_with_backon(budget.as_ref(), || breaker.call(server(succeeds)), has_run).await
    }
}

/// Runs `attempt` with backon's retries, and returns whether any attempt succeeded within the
/// timeout.
async fn retry_with_backon<E, F: Future<Output = Result<(), E>>>(
    budget: Option<&TpsBudget>,
    attempt: impl FnMut() -> F,
    has_run: impl Fn(&E) -> bool,
) -> bool {
    let backoff =
        ExponentialBuilder::new().with_min_delay(FIRST_DELAY).with_max_times(2).with_jitter();
    let may_retry = |error: &E| has_run(error) && budget.is_none_or(TpsBudget::withdraw);

    let result = timeout(TIMEOUT, attempt.retry(backoff).when(may_retry)).await;
    let is_success = matches!(result, Ok(Ok(())));
    if is_success && let Some(budget) = budget {
        budget.deposit();
    }
    is_success
}

fn policy(breaker: CircuitBreakerBuilder) -> Policy {
    options(breaker).build().expect("the options are valid")
}

fn options(breaker: CircuitBreakerBuilder) -> PolicyBuilder {
    let backoff = Backoff::exponential(FIRST_DELAY).jitter();
    Policy::builder()
        .timeout(TIMEOUT)
        .retry(Retry::new(backoff).max_attempts(3))
        .idempotent()
        .breaker(breaker)
}
