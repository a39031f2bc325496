//! Retries, compared with `backon`.
//!
//! Delays grow exponentially from 100 ms, with jitter, but retried calls do not actually sleep. A
//! `Policy` has a timeout, so `backon` gets a deadline whenever it is compared with a `Policy`. A
//! `Policy` also has a retry budget, which `backon` does not offer, so some rows give it tower's.

use core::fmt;
use core::hint::black_box;
use core::time::Duration;
use std::time::Instant;

use backon::{BackoffBuilder as _, BlockingRetryable as _};
use tower::retry::budget::{Budget as _, TpsBudget};
use voussoir::breaker::{Backoff, Bulkhead, CircuitBreaker, Policy, Retry};

use super::Area;
use super::tasks::calls;
use crate::harness::case::{Case, Contestant, Timed};
use crate::harness::floor::Floor;
use crate::inputs::Inputs;

/// The benchmarks of retries.
pub const AREA: Area = Area { name: "retry", about: "delays and retried calls", cases };

fn cases(_: &Inputs) -> Vec<Case> {
    vec![
        delays().allocations().into(),
        attempts("first attempt succeeds", 1).allocations().into(),
        attempts("second attempt succeeds", 2).allocations().into(),
        with_budget("first attempt succeeds, against a budget", 1).into(),
        with_budget("second attempt succeeds, against a budget", 2).into(),
        plain("without a policy, first attempt succeeds", 1).into(),
        plain("without a policy, second attempt succeeds", 2).into(),
        policy().floor(Floor::Instant).allocations().into(),
        calls::against_no_budget(),
    ]
}

const BASE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(5);
const CAP: Duration = Duration::from_secs(20);

fn backoff() -> Backoff {
    Backoff::exponential(BASE).cap(CAP).jitter()
}

/// Creates a benchmark contestant that repeatedly starts a new backoff sequence and takes its first
/// 16 delays.
fn sequences<D: Iterator<Item = Duration>>(
    name: &str,
    delays: impl Fn(u64) -> D + Send + Sync + 'static,
) -> Contestant {
    Contestant::looping(name, move |span| {
        let mut delays = span.indices().step_by(16).flat_map(|first| delays(first as u64).take(16));
        span.indices().map(|_| u64::from(black_box(delays.next()).is_some())).sum()
    })
}

fn delays() -> Timed {
    let ours = sequences("voussoir", |_| {
        let backoff = backoff();
        (1..).map(move |failures| backoff.delay(failures))
    });
    let backon = backon::ExponentialBuilder::default()
        .with_min_delay(BASE)
        .with_max_delay(CAP)
        .without_max_times()
        .with_jitter();
    let backon = sequences("backon", move |seed| backon.with_jitter_seed(seed).build());
    Timed::new("jittered delay", ours, vec![backon]).single()
}

/// Returns a function that fails until attempt number `succeeds_at`. It uses `fmt::Error`, the
/// smallest error in the standard library.
fn work(index: usize, succeeds_at: u32) -> impl FnMut() -> Result<usize, fmt::Error> {
    let mut attempt = 0;
    move || {
        attempt += 1;
        if attempt < succeeds_at { Err(fmt::Error) } else { Ok(black_box(index)) }
    }
}

fn retry() -> Retry {
    Retry::new(backoff().cap(Duration::ZERO))
}

fn backon() -> backon::ExponentialBuilder {
    backon::ExponentialBuilder::default().with_min_delay(BASE).with_jitter()
}

fn blocking_policy(succeeds_at: u32) -> Contestant {
    let policy = Policy::builder().timeout(TIMEOUT).retry(retry()).idempotent().build();
    let policy = policy.expect("the options are valid");
    Contestant::each("voussoir", move |index| {
        let mut work = work(index, succeeds_at);
        policy.call(|_| work()).is_ok()
    })
}

/// Measures retries with a deadline.
fn attempts(name: &str, succeeds_at: u32) -> Timed {
    let backon = Contestant::each("backon with a deadline", move |index| {
        let deadline = Instant::now() + TIMEOUT;
        let call = work(index, succeeds_at).retry(backon()).when(|_| Instant::now() < deadline);
        call.sleep(|_| {}).call().is_ok()
    });
    Timed::new(name, blocking_policy(succeeds_at), vec![backon])
}

/// Measures retries with a deadline and a retry budget on both sides.
fn with_budget(name: &str, succeeds_at: u32) -> Timed {
    // By default, only a fifth of the calls could be retried. Here, each success pays for two
    // retries, so the budget never runs out.
    let budget = TpsBudget::new(Duration::from_secs(10), 10, 2.0);
    let backon = Contestant::each("backon with a deadline and a budget", move |index| {
        let deadline = Instant::now() + TIMEOUT;
        let may_retry = |_: &fmt::Error| Instant::now() < deadline && budget.withdraw();
        let call = work(index, succeeds_at).retry(backon()).when(may_retry);
        call.sleep(|_| {}).call().inspect(|_| budget.deposit()).is_ok()
    });
    Timed::new(name, blocking_policy(succeeds_at), vec![backon]).single()
}

/// Measures retries without a deadline or a budget.
fn plain(name: &str, succeeds_at: u32) -> Timed {
    let retry = retry();
    let ours =
        Contestant::each("voussoir", move |index| retry.call(work(index, succeeds_at)).is_ok());

    let backon = Contestant::each("backon", move |index| {
        work(index, succeeds_at).retry(backon()).sleep(|_| {}).call().is_ok()
    });
    Timed::new(name, ours, vec![backon]).single()
}

/// Measures a successful call through a policy with a deadline, retries, a breaker, and a bulkhead.
fn policy() -> Timed {
    let policy = Policy::builder()
        .timeout(TIMEOUT)
        .retry(Retry::new(backoff()))
        .idempotent()
        .breaker(CircuitBreaker::builder())
        .bulkhead(Bulkhead::builder(64))
        .build()
        .expect("the options are valid");
    let ours = Contestant::each("voussoir", move |index| {
        policy.call(|_| Ok::<_, fmt::Error>(black_box(index))).is_ok()
    });
    Timed::new("policy, healthy", ours, Vec::new())
}
