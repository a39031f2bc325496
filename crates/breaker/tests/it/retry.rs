//! Retries: when they stop, how long they wait, and what they leave behind.

use std::cell::Cell;
use std::future::{pending, ready};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use proptest::prelude::*;
use voussoir_breaker::{
    Attempt, AttemptError, Backoff, BreakerEvent, CallError, ErrorClass, ManualClock, Nanos, Retry,
    RetryBudget, RetryBuilder, Sleep, StopReason,
};

use crate::common::{Events, Sim};

const SEC: Duration = Duration::from_secs(1);

fn builder(sim: &Sim) -> RetryBuilder<ManualClock> {
    Retry::builder(Backoff::exponential(SEC)).idempotent().clock(sim.clock.clone())
}

fn retry(sim: &Sim) -> Retry<ManualClock> {
    builder(sim).build().expect("valid")
}

/// Fails all attempts of a call. Returns the delays between them, and the reason for the end.
fn fail(retry: &Retry<ManualClock>, class: ErrorClass) -> (Vec<Duration>, StopReason) {
    let mut delays = Vec::new();
    let result = retry.call_with(|delay| delays.push(delay), |_| Err::<(), _>(()), |()| class);
    (delays, result.expect_err("all attempts fail").stop)
}

#[test]
fn blocking_and_asynchronous_calls_make_the_same_attempts() {
    let run = |blocks: bool| {
        let sim = Sim::new();
        let starts = Mutex::new(Vec::new());
        let work = |attempt: Attempt| {
            starts.lock().expect("no panic").push((attempt.number, sim.elapsed().as_secs()));
            Err::<(), _>("no")
        };
        let retry = builder(&sim).max_attempts(5).build().expect("valid");
        let error = if blocks {
            retry.call(sim.blocking(), work)
        } else {
            sim.block_on(retry.call_async(sim.clone(), |attempt| ready(work(attempt))))
        };
        let (cause, stop) = (AttemptError::Inner("no"), StopReason::MaxAttempts);
        let error = error.expect_err("all attempts fail");
        assert_eq!((error.cause, error.attempts, error.stop), (cause, 5, stop));
        starts.into_inner().expect("no panic")
    };
    let expected = [(1, 0), (2, 1), (3, 3), (4, 7), (5, 15)];
    assert_eq!((run(true), run(false)), (expected.to_vec(), expected.to_vec()));
}

#[test]
fn the_first_success_ends_the_call() {
    let sim = Sim::new();
    let result = retry(&sim).call(sim.blocking(), |attempt| {
        if attempt.number == 3 { Ok("done") } else { Err("not yet") }
    });
    assert_eq!((result, sim.elapsed()), (Ok("done"), 3 * SEC));
}

#[test]
fn work_is_not_done_twice_unless_allowed() {
    let sim = Sim::new();
    let retry = Retry::builder(Backoff::fixed(SEC)).clock(sim.clock.clone()).build();
    let retry = retry.expect("valid");
    for (class, attempts, stop) in [
        (ErrorClass::Transient, 1, StopReason::NotIdempotent),
        (ErrorClass::TimedOut, 1, StopReason::NotIdempotent),
        (ErrorClass::Unsent, 3, StopReason::MaxAttempts),
        (ErrorClass::Refused { retry_after: None }, 3, StopReason::MaxAttempts),
        (ErrorClass::Permanent, 1, StopReason::Permanent),
    ] {
        let result = retry.call_with(sim.blocking(), |_| Err::<(), _>(()), |()| class);
        let error = result.expect_err("all attempts fail");
        assert_eq!((error.attempts, error.stop), (attempts, stop), "{class:?}");
    }
}

/// [44]
#[test]
fn max_elapsed_shortens_the_last_delay() {
    let sim = Sim::new();
    let retry = builder(&sim).unlimited_attempts().max_elapsed(5 * SEC).build().expect("valid");
    let mut starts = Vec::new();
    let result = retry.call(sim.blocking(), |_| {
        starts.push(sim.elapsed().as_secs());
        Err::<(), _>(())
    });
    assert_eq!(result.expect_err("all attempts fail").stop, StopReason::MaxElapsed);
    assert_eq!(starts, [0, 1, 3, 5]);
}

/// [44]
#[test]
fn a_permanent_error_stops_at_once() {
    let sim = Sim::new();
    let retry = builder(&sim).max_attempts(9).build().expect("valid");
    let result = retry.call_with(
        sim.blocking(),
        |attempt| Err::<(), _>(attempt.number),
        |error| if *error == 2 { ErrorClass::Permanent } else { ErrorClass::Transient },
    );
    let error = result.expect_err("all attempts fail");
    assert_eq!(error.to_string(), "2 (attempt 2, permanent error)");
    assert_eq!(error.into_inner(), Some(2));
}

#[test]
fn no_retry_is_earlier_than_the_callee_asked_for() {
    let asked = |seconds| ErrorClass::Refused { retry_after: Some(seconds * SEC) };
    let backoff = Backoff::exponential(SEC).full_jitter();
    let retry = Retry::builder(backoff).clock(ManualClock::new()).build().expect("valid");
    let (delays, _) = fail(&retry, asked(7));
    assert!((7 * SEC..=8 * SEC).contains(&delays[0]), "{delays:?}");
    assert_eq!(fail(&retry, asked(21)), (vec![], StopReason::RetryAfter));
    let retry = builder(&Sim::new()).max_elapsed(5 * SEC).build().expect("valid");
    assert_eq!(fail(&retry, asked(6)), (vec![], StopReason::MaxElapsed));
}

#[cfg(feature = "std")]
#[test]
fn no_attempt_starts_after_the_deadline() {
    use voussoir_breaker::{Deadline, Policy};

    let sim = Sim::new();
    let policy = Policy::from(builder(&sim).unlimited_attempts().build().expect("valid"));
    let deadline = Deadline::at(Nanos::from_secs(3));
    let result = policy.until(deadline).call(sim.blocking(), |attempt| {
        assert_eq!(attempt.deadline, deadline);
        Err::<(), _>(())
    });
    let error = result.expect_err("all attempts fail");
    assert_eq!((error.attempts, sim.elapsed()), (2, SEC));
    assert_eq!(error.stop, StopReason::Deadline, "the next attempt would start at 3 s");
}

#[test]
fn an_attempt_that_takes_too_long_is_dropped_and_retried() {
    struct Dropped<'a>(&'a Cell<u32>);
    impl Drop for Dropped<'_> {
        fn drop(&mut self) {
            self.0.set(self.0.get() + 1);
        }
    }

    let sim = Sim::new();
    let retry = builder(&sim).attempt_timeout(5 * SEC).build().expect("valid");
    let dropped = Cell::new(0);
    let result = sim.block_on(retry.call_async(sim.clone(), |_| {
        let guard = Dropped(&dropped);
        async move {
            let _guard = guard;
            pending::<Result<(), ()>>().await
        }
    }));
    let error: CallError<()> = result.expect_err("all attempts hang");
    assert!(matches!(error.cause, AttemptError::TimedOut(_)));
    assert_eq!((error.stop, error.attempts, dropped.get()), (StopReason::MaxAttempts, 3, 3));
    assert_eq!((sim.elapsed(), sim.timers()), (18 * SEC, 0));
}

#[test]
fn work_on_a_thread_finds_its_deadline_in_the_attempt() {
    let sim = Sim::new();
    let retry = builder(&sim).attempt_timeout(2 * SEC).build().expect("valid");
    let result = retry.call(sim.blocking(), |attempt| {
        for step in 0.. {
            attempt.deadline.check_at(sim.now()).map_err(|_| step)?;
            sim.clock.advance(SEC);
        }
        Ok(())
    });
    assert_eq!(result.expect_err("all attempts are late").into_inner(), Some(2));
}

#[test]
fn a_budget_limits_the_retries() {
    let sim = Sim::new();
    let budget = RetryBudget::ratio(0.5).per_second(0.0).build().expect("valid");
    let retry = builder(&sim).max_attempts(4).budget(budget).build().expect("valid");
    let mut calls = 0;
    let mut last = StopReason::NoRetries;
    for _ in 0..10 {
        let fail = |_| {
            calls += 1;
            Err::<(), _>(())
        };
        last = retry.call(|_| {}, fail).expect_err("all attempts fail").stop;
    }
    assert_eq!((calls, last), (15, StopReason::Budget));
}

/// [41]
#[test]
fn a_successful_retry_returns_its_tokens() {
    let sim = Sim::new();
    let budget = Arc::new(RetryBudget::bucket(500).cost(5).build().expect("valid"));
    let retry = builder(&sim).budget(Arc::clone(&budget)).build().expect("valid");
    let second = |attempt: Attempt| if attempt.number == 2 { Ok(()) } else { Err(()) };
    assert_eq!(retry.call(|_| {}, second), Ok(()));
    assert!((budget.tokens_at(sim.now()) - 500.0).abs() < 1e-9);
    assert!(retry.call(|_| {}, |_| Err::<(), _>(())).is_err());
    assert!((budget.tokens_at(sim.now()) - 490.0).abs() < 1e-9);
}

#[test]
fn observers_see_each_retry_and_the_end() {
    let (sim, events) = (Sim::new(), Events::default());
    let retry = builder(&sim).max_attempts(2).observer(events.observer()).build().expect("valid");
    let _ = retry.call(sim.blocking(), |_| Err::<(), _>(()));
    let second = |attempt: Attempt| if attempt.number == 2 { Ok(()) } else { Err(()) };
    let _ = retry.call(sim.blocking(), second);
    let retrying = BreakerEvent::Retrying { attempt: 1, class: ErrorClass::Transient, delay: SEC };
    let gave_up = BreakerEvent::GaveUp { attempts: 2, reason: StopReason::MaxAttempts };
    let expected = [retrying, gave_up, retrying, BreakerEvent::Succeeded { attempts: 2 }];
    assert_eq!(events.take(), expected);
}

#[test]
fn a_panic_is_not_retried() {
    let sim = Sim::new();
    let retry = retry(&sim);
    let mut calls = 0;
    let panicked = catch_unwind(AssertUnwindSafe(|| {
        retry.call(sim.blocking(), |_| -> Result<(), ()> {
            calls += 1;
            panic!("in the call")
        })
    }));
    assert!(panicked.is_err());
    assert_eq!((calls, retry.call(sim.blocking(), |_| Ok::<_, ()>(7))), (1, Ok(7)));
}

#[test]
fn a_call_can_be_dropped_at_every_await() {
    for polls in 0..12 {
        let sim = Sim::new();
        let calls = Cell::new(0);
        let budget = Arc::new(RetryBudget::bucket(500).cost(5).build().expect("valid"));
        let retry = builder(&sim).attempt_timeout(10 * SEC).budget(Arc::clone(&budget));
        let retry = retry.build().expect("valid");
        let done = sim.poll_times(
            polls,
            retry.call_async(sim.clone(), |_| {
                calls.set(calls.get() + 1);
                let timer = sim.sleep(SEC);
                async move {
                    timer.await;
                    Err::<(), _>(())
                }
            }),
        );
        assert_eq!(sim.timers(), 0, "after {polls} polls");
        // Three attempts, two delays, and the end.
        assert_eq!(done.is_some(), polls >= 6, "{polls} polls");
        assert_eq!(calls.get(), polls.div_ceil(2).min(3) as u32, "{polls} polls");
        // Tokens for a retry that was dropped during its delay used to be lost.
        let retries = f64::from(calls.get().saturating_sub(1));
        let tokens = budget.tokens_at(sim.now());
        assert!((tokens - (500.0 - 5.0 * retries)).abs() < 1e-9, "{tokens} after {polls} polls");
    }
}

#[test]
fn invalid_options_are_refused() {
    let builder = || Retry::builder(Backoff::fixed(SEC));
    assert_eq!(builder().max_attempts(0).build().unwrap_err().option(), "max_attempts");
    let error = builder().attempt_timeout(Duration::ZERO).build().unwrap_err();
    assert_eq!(error.option(), "attempt_timeout");
}

#[test]
fn two_calls_draw_different_jitter() {
    let backoff = Backoff::exponential(SEC).full_jitter();
    let retry = Retry::builder(backoff)
        .idempotent()
        .seed(7)
        .clock(ManualClock::new())
        .build()
        .expect("valid");
    let delays = || fail(&retry, ErrorClass::Transient).0;
    let (one, two) = (delays(), delays());
    assert!(one[0] != two[0] && one[1] != two[0] && one[1] != two[1]);
}

proptest! {
    /// Compares the decisions with a plain version of the rules, with a clock that jumps.
    #[test]
    fn attempts_follow_the_rules(
        max in 1_u32..6,
        elapsed in proptest::option::of(0_u64..60),
        idempotent: bool,
        steps in proptest::collection::vec((0..5, 0_u64..30, 0_u64..200), 5),
    ) {
        let mut builder = Retry::builder(Backoff::exponential(SEC)).max_attempts(max);
        if let Some(secs) = elapsed {
            builder = builder.max_elapsed(Duration::from_secs(secs));
        }
        if idempotent {
            builder = builder.idempotent();
        }
        let (mut failures, mut decisions) = (Vec::new(), Vec::new());
        for (number, (class, asked, at)) in (1..).zip(steps) {
            let class = match class {
                0 => ErrorClass::Transient,
                1 => ErrorClass::TimedOut,
                2 => ErrorClass::Refused { retry_after: Some(Duration::from_secs(asked)) },
                3 => ErrorClass::Unsent,
                _ => ErrorClass::Permanent,
            };
            let undone = matches!(class, ErrorClass::Refused { .. } | ErrorClass::Unsent);
            let asked = if let ErrorClass::Refused { .. } = class { asked } else { 0 };
            let left = elapsed.map(|max| max.saturating_sub(at.saturating_sub(100)));
            let expected = if class == ErrorClass::Permanent {
                Err(StopReason::Permanent)
            } else if !idempotent && !undone {
                Err(StopReason::NotIdempotent)
            } else if number >= max {
                Err(StopReason::MaxAttempts)
            } else if left.is_some_and(|left| left == 0 || asked > left) {
                Err(StopReason::MaxElapsed)
            } else if asked > 20 {
                Err(StopReason::RetryAfter)
            } else {
                let delay = asked + (1 << (number - 1));
                Ok(Duration::from_secs(left.map_or(delay, |left| delay.min(left))))
            };
            failures.push((Nanos::from_secs(at), class));
            decisions.push(expected);
            if expected.is_err() {
                break;
            }
        }

        let clock = ManualClock::new();
        clock.set(Nanos::from_secs(100));
        let retry = builder.clock(clock.clone()).build().expect("valid");
        let work = |attempt: Attempt| {
            let (at, class) = failures[attempt.number as usize - 1];
            clock.set(at);
            Err::<(), _>(class)
        };
        let mut decided = Vec::new();
        let result = retry.call_with(|delay| decided.push(Ok(delay)), work, |class| *class);
        let error = result.expect_err("all attempts fail");
        decided.push(Err(error.stop));
        prop_assert_eq!(decided, decisions);
        prop_assert_eq!(error.attempts as usize, failures.len());
    }
}
