//! Circuit breakers, compared with `recloser` and `failsafe`; bulkheads, compared with the semaphore of
//! `tokio`.
//!
//! Each breaker protects a function that does nothing. It opens if many calls fail, and then stays open for an
//! hour. Ours has the failure rate of `recloser` in addition to its default rule, for which it reads the clock.

use core::fmt;
use core::hint::black_box;
use core::time::Duration;

use failsafe::failure_policy::consecutive_failures;
use failsafe::{CircuitBreaker as _, backoff};
use tokio::sync::Semaphore;
use voussoir::breaker::{Bulkhead, CircuitBreaker, Outcome};

use super::Area;
use crate::harness::case::{Case, Contestant, Timed};
use crate::harness::floor::Floor;
use crate::inputs::Inputs;

/// The area.
pub const AREA: Area =
    Area { name: "breaker", about: "a call through a circuit breaker or a bulkhead", cases };

fn cases(_: &Inputs) -> Vec<Case> {
    let timed = |name, calls| {
        Timed::new(name, ours(calls), vec![recloser(calls), failsafe(calls)]).floor(Floor::Instant)
    };
    vec![
        timed("closed, success", Calls::Succeed).allocations().into(),
        timed("closed, 1% failures", Calls::SomeFail).into(),
        timed("open", Calls::Refused).denied().single().into(),
        bulkhead("bulkhead, acquire and release", 16).floor(Floor::Cas).allocations().into(),
        bulkhead("bulkhead, full", 0).denied().floor(Floor::Load).into(),
    ]
}

/// Acquires and releases one of `permits`. The permit passes through `black_box`: otherwise the optimizer
/// removes it, and only a counter is left.
fn bulkhead(name: &str, permits: u32) -> Timed {
    let ours = Bulkhead::builder(permits).build();
    let tokio = Semaphore::new(permits as usize);
    Timed::new(
        name,
        Contestant::each("voussoir", move |_| black_box(ours.try_acquire()).is_ok()),
        vec![Contestant::each("tokio", move |_| black_box(tokio.try_acquire()).is_ok())],
    )
}

/// The calls of a case.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Calls {
    /// All calls succeed.
    Succeed,
    /// One of 100 calls fails, which does not open the breaker.
    SomeFail,
    /// The breaker is open and refuses all calls.
    Refused,
}

const HOUR: Duration = Duration::from_secs(3600);

/// The protected function. `fmt::Error` is the smallest error of the standard library.
#[inline]
fn work(index: usize, may_fail: bool) -> Result<usize, fmt::Error> {
    if may_fail && index % 100 == 99 { Err(fmt::Error) } else { Ok(black_box(index)) }
}

/// Creates a contestant from `call`, which gets an index and whether some calls fail, and returns whether
/// the function was called.
fn calling(
    name: &str,
    calls: Calls,
    call: impl Fn(usize, bool) -> bool + Send + Sync + 'static,
) -> Contestant {
    if calls == Calls::Refused {
        // Index 99 fails; 200 failures fill every window.
        for _ in 0..200 {
            call(99, true);
        }
    }
    // Branch here instead of in the timed loop.
    if calls == Calls::SomeFail {
        Contestant::each(name, move |index| call(index, true))
    } else {
        Contestant::each(name, move |index| call(index, false))
    }
}

fn ours(calls: Calls) -> Contestant {
    let options = CircuitBreaker::builder().failure_rate(0.5).min_calls(60).open_for(HOUR);
    let breaker = options.build().expect("the options are valid");
    calling("voussoir", calls, move |index, may_fail| {
        breaker
            .try_acquire()
            .map(|permit| permit.finish(Outcome::of(&work(index, may_fail))))
            .is_ok()
    })
}

fn recloser(calls: Calls) -> Contestant {
    let breaker =
        recloser::Recloser::custom().error_rate(0.5).closed_len(60).open_wait(HOUR).build();
    calling("recloser", calls, move |index, may_fail| {
        !matches!(breaker.call(|| work(index, may_fail)), Err(recloser::Error::Rejected))
    })
}

/// Uses its cheapest policy, which counts consecutive failures under a lock.
fn failsafe(calls: Calls) -> Contestant {
    let policy = consecutive_failures(5, backoff::constant(HOUR));
    let breaker = failsafe::Config::new().failure_policy(policy).build();
    calling("failsafe", calls, move |index, may_fail| {
        !matches!(breaker.call(|| work(index, may_fail)), Err(failsafe::Error::Rejected))
    })
}
