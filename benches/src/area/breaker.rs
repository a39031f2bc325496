//! Circuit breakers, compared with `recloser` and `failsafe`; bulkheads, compared with the semaphore of
//! `tokio`.
//!
//! Each breaker protects a function that does nothing. It counts the last 60 calls, opens if half of them
//! fail, and then stays open for an hour.

use core::fmt;
use core::hint::black_box;
use core::time::Duration;

use failsafe::failure_policy::consecutive_failures;
use failsafe::{CircuitBreaker as _, backoff};
use tokio::sync::Semaphore;
use voussoir::breaker::{BreakerError, Bulkhead, CircuitBreaker, CircuitBreakerBuilder, Window};
use voussoir::time::QuantaClock;
use voussoir_core::internal::ReadClock;

use super::Area;
use crate::harness::case::{Case, Contestant, Timed};
use crate::harness::floor::Floor;
use crate::inputs::Inputs;

/// The area.
pub const AREA: Area =
    Area { name: "breaker", about: "a call through a circuit breaker or a bulkhead", cases };

fn cases(_: &Inputs) -> Vec<Case> {
    let timed = |name, calls, builder, window| {
        let peers = vec![recloser(calls, window), failsafe(calls)];
        Timed::new(name, ours(calls, builder), peers)
    };
    let count = |calls| builder().window(Window::Calls(calls));
    let seconds = builder().window(Window::Time(Duration::from_secs(10)));
    // Counting slow calls needs two readings of the clock.
    let slow = builder().slow_calls(0.5, HOUR).window(Window::Calls(31));
    let open = |name, ours| {
        Timed::new(name, ours, vec![recloser(Calls::Refused, 60), failsafe(Calls::Refused)])
            .denied()
            .single()
    };
    let counter = builder().clock(QuantaClock::new());
    vec![
        timed("closed, success", Calls::Succeed, count(60), 60)
            .floor(Floor::Load)
            .allocations()
            .into(),
        timed("closed, 1% failures", Calls::SomeFail, count(60), 60).floor(Floor::Load).into(),
        timed("closed, 1% failures, window of 1000", Calls::SomeFail, count(1000), 1000)
            .floor(Floor::Lock)
            .into(),
        Timed::new("closed, time window", ours(Calls::Succeed, seconds), Vec::new())
            .floor(Floor::Instant)
            .single()
            .into(),
        Timed::new("closed, slow calls", ours(Calls::Succeed, slow), Vec::new())
            .floor(Floor::Instant)
            .single()
            .into(),
        open("open, std clock", ours(Calls::Refused, builder())).floor(Floor::Instant).into(),
        open("open, quanta clock", ours(Calls::Refused, counter)).floor(Floor::Quanta).into(),
        bulkhead("bulkhead, acquire and release", 16).floor(Floor::Cas).allocations().into(),
        bulkhead("bulkhead, full", 0).denied().floor(Floor::Load).into(),
    ]
}

/// Acquires and releases one of `permits`. The permit passes through `black_box`: otherwise the optimizer
/// removes it, and only a counter is left.
fn bulkhead(name: &str, permits: u32) -> Timed {
    let ours = Bulkhead::builder(permits).build().expect("the options are valid");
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

fn builder() -> CircuitBreakerBuilder {
    CircuitBreaker::builder().failure_rate(0.5).window(Window::Calls(60)).open_for(HOUR)
}

fn ours<C: ReadClock + Send + Sync + 'static>(
    calls: Calls,
    builder: CircuitBreakerBuilder<C>,
) -> Contestant {
    let breaker = builder.build().expect("the options are valid");
    calling("voussoir", calls, move |index, may_fail| {
        !matches!(breaker.call(|| work(index, may_fail)), Err(BreakerError::Open(_)))
    })
}

fn recloser(calls: Calls, window: usize) -> Contestant {
    let breaker =
        recloser::Recloser::custom().error_rate(0.5).closed_len(window).open_wait(HOUR).build();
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
