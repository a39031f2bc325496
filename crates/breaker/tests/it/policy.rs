//! Policies: the order of their parts, and what each part sees of the others.

use std::cell::Cell;
use std::future::pending;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use voussoir_breaker::{
    AttemptError, Backoff, BreakerState, Bulkhead, BulkheadError, CircuitBreaker, Deadline,
    DeadlineExceeded, ErrorClass, Hedge, ManualClock, Policy, PolicyBuilder, Retry, RetryBudget,
    RetryBuilder, Sleep, StopReason,
};

use crate::common::Sim;

const SEC: Duration = Duration::from_secs(1);

fn policy(sim: &Sim) -> PolicyBuilder<ManualClock> {
    Policy::builder().clock(sim.clock.clone())
}

fn retry(sim: &Sim) -> RetryBuilder<ManualClock> {
    Retry::builder(Backoff::fixed(SEC)).idempotent().clock(sim.clock.clone())
}

/// Opens for a minute after this many failures in a row.
fn breaker(sim: &Sim, failures: u32) -> Arc<CircuitBreaker<ManualClock>> {
    let builder = CircuitBreaker::builder().consecutive_failures(failures).open_for(60 * SEC);
    Arc::new(builder.half_open_calls(1).clock(sim.clock.clone()).build().expect("valid"))
}

fn bulkhead(sim: &Sim, limit: u32, queue: u32) -> Arc<Bulkhead<ManualClock>> {
    let builder = Bulkhead::builder(limit).queue(queue).clock(sim.clock.clone());
    Arc::new(builder.build().expect("valid"))
}

#[test]
fn a_policy_without_parts_makes_one_call() {
    let sim = Sim::new();
    let policy = policy(&sim).build().expect("valid");
    assert_eq!(policy.call(sim.blocking(), |_| Ok::<_, ()>(7)), Ok(7));
    let error = policy.call(sim.blocking(), |_| Err::<(), _>("no")).expect_err("it fails");
    let expected = (AttemptError::Inner("no"), 1, StopReason::NoRetries);
    assert_eq!((error.cause, error.attempts, error.stop), expected);
    assert_eq!(error.to_string(), "no");
}

/// [20] failsafe-go makes seven attempts, of which an open breaker refuses four.
#[test]
fn an_open_breaker_ends_the_retries() {
    let sim = Sim::new();
    let retry = retry(&sim).max_attempts(7).build().expect("valid");
    let policy = policy(&sim).breaker(breaker(&sim, 3)).retry(retry).build().expect("valid");
    let mut calls = 0;
    let result = policy.call(sim.blocking(), |_| {
        calls += 1;
        Err::<(), _>("no")
    });
    let error = result.expect_err("all attempts fail");
    assert_eq!((calls, error.attempts, error.stop), (3, 4, StopReason::Refused));
    assert_eq!(error.retry_after(), Some(59 * SEC));
}

#[test]
fn a_refused_attempt_can_be_retried_after_the_open_time() {
    let sim = Sim::new();
    let retry = retry(&sim).max_attempts(7).max_retry_after(120 * SEC).build().expect("valid");
    let builder = policy(&sim).breaker(breaker(&sim, 3)).retry(retry).retry_refused();
    let policy = builder.build().expect("valid");
    let mut starts = Vec::new();
    let result = policy.call(sim.blocking(), |_| {
        starts.push(sim.elapsed().as_secs());
        if starts.len() < 4 { Err("no") } else { Ok(()) }
    });
    // Refused at 3 s, open until 62 s, and a delay of 1 s.
    assert_eq!((result, starts), (Ok(()), vec![0, 1, 2, 63]));
}

#[test]
fn the_breaker_ignores_a_full_bulkhead() {
    let sim = Sim::new();
    let (breaker, bulkhead) = (breaker(&sim, 1), bulkhead(&sim, 1, 0));
    let builder = policy(&sim).breaker(Arc::clone(&breaker)).bulkhead(Arc::clone(&bulkhead));
    let policy = builder.build().expect("valid");
    let call = || policy.call(sim.blocking(), |_| Ok::<_, ()>(()));
    let held = bulkhead.try_acquire().expect("free");
    assert_eq!(call().expect_err("full").cause, AttemptError::Full(BulkheadError::Full));
    assert_eq!((breaker.state(), breaker.stats().calls), (BreakerState::Closed, 0));
    drop(held);
    // [25] A half-open call that the bulkhead refuses is replaced.
    assert!(policy.call(sim.blocking(), |_| Err::<(), _>(())).is_err());
    sim.clock.advance(60 * SEC);
    let held = bulkhead.try_acquire().expect("free");
    assert!(call().is_err());
    drop(held);
    assert_eq!((call(), breaker.state()), (Ok(()), BreakerState::Closed));
}

#[test]
fn a_full_bulkhead_is_retried() {
    let sim = Sim::new();
    let bulkhead = bulkhead(&sim, 1, 0);
    let retry = Retry::builder(Backoff::fixed(SEC)).clock(sim.clock.clone()).build();
    let builder = policy(&sim).bulkhead(Arc::clone(&bulkhead)).retry(retry.expect("valid"));
    let policy = builder.build().expect("valid");
    let mut held = Some(bulkhead.try_acquire().expect("free"));
    let result = policy.call(|_| drop(held.take()), |attempt| Ok::<_, ()>(attempt.number));
    assert_eq!(result, Ok(2));
}

#[test]
fn no_permit_is_held_between_attempts() {
    let sim = Sim::new();
    let bulkhead = bulkhead(&sim, 1, 0);
    let builder = policy(&sim).bulkhead(Arc::clone(&bulkhead));
    let policy = builder.retry(retry(&sim).build().expect("valid")).build().expect("valid");
    let result = policy.call(
        |_| assert_eq!(bulkhead.available(), 1),
        |_| {
            assert_eq!(bulkhead.available(), 0);
            Err::<(), _>(())
        },
    );
    assert_eq!(result.expect_err("all attempts fail").attempts, 3);
}

#[test]
fn the_breaker_sees_the_class_of_an_error() {
    for (class, failures) in [
        (ErrorClass::Transient, 1),
        (ErrorClass::TimedOut, 1),
        (ErrorClass::Refused { retry_after: None }, 0),
        (ErrorClass::Unsent, 1),
        (ErrorClass::Permanent, 0),
    ] {
        let sim = Sim::new();
        let breaker = breaker(&sim, 9);
        let builder = policy(&sim).breaker(Arc::clone(&breaker));
        let policy = builder.build().expect("valid");
        let result = policy.call_with(sim.blocking(), |_| Err::<(), _>(()), |()| class);
        assert!(result.is_err());
        assert_eq!(breaker.stats().failures, failures, "{class:?}");
    }
}

#[test]
fn the_order_of_the_parts_is_fixed() {
    let run = |order: [u8; 5]| {
        let sim = Sim::new();
        let mut builder = policy(&sim);
        for part in order {
            builder = match part {
                0 => builder.timeout(20 * SEC),
                1 => builder.retry(retry(&sim).max_attempts(9).build().expect("valid")),
                2 => builder.breaker(breaker(&sim, 4)),
                3 => builder.bulkhead(bulkhead(&sim, 1, 0)),
                _ => builder.attempt_timeout(2 * SEC),
            };
        }
        let policy = builder.build().expect("valid");
        let calls = Cell::new(0);
        let result = sim.block_on(policy.call_async(sim.clone(), |_| {
            calls.set(calls.get() + 1);
            pending::<Result<(), ()>>()
        }));
        (result.expect_err("all attempts hang"), calls.get(), sim.elapsed())
    };
    let expected = run([0, 1, 2, 3, 4]);
    // Four attempts of 2 s and delays of 1 s. Then the breaker is open.
    assert_eq!((expected.1, expected.2), (4, 12 * SEC));
    for order in [[4, 3, 2, 1, 0], [2, 0, 4, 1, 3], [3, 4, 1, 0, 2]] {
        assert_eq!(run(order), expected, "{order:?}");
    }
}

#[test]
fn nothing_takes_longer_than_the_timeout() {
    for seconds in 1..12 {
        let sim = Sim::new();
        let builder = policy(&sim).timeout(seconds * SEC).attempt_timeout(2 * SEC);
        let retry = retry(&sim).unlimited_attempts().build().expect("valid");
        let policy = builder.retry(retry).build().expect("valid");
        let hangs = |_| pending::<Result<(), ()>>();
        let error = sim.block_on(policy.call_async(sim.clone(), hangs)).expect_err("it hangs");
        assert_eq!(error.stop, StopReason::Deadline);
        assert!(sim.elapsed() <= seconds * SEC, "{seconds} s: {:?}", sim.elapsed());
        // An attempt starts every 3 s, but not at the deadline.
        assert_eq!(error.attempts, seconds.div_ceil(3), "{seconds} s");
    }
}

#[test]
fn the_wait_for_the_bulkhead_ends_at_the_deadline() {
    let sim = Sim::new();
    let (breaker, bulkhead) = (breaker(&sim, 1), bulkhead(&sim, 1, 8));
    let builder = policy(&sim).timeout(5 * SEC).breaker(Arc::clone(&breaker));
    let policy = builder.bulkhead(Arc::clone(&bulkhead)).build().expect("valid");
    let held = bulkhead.try_acquire().expect("free");
    let result = sim.block_on(policy.call_async(sim.clone(), async |_| Ok::<_, ()>(())));
    assert_eq!(result.expect_err("full").cause, AttemptError::Full(BulkheadError::TimedOut));
    assert_eq!((sim.elapsed(), bulkhead.waiting()), (5 * SEC, 0));
    assert_eq!(breaker.state(), BreakerState::Closed);
    drop(held);
}

#[test]
fn a_callee_that_hangs_has_failed_unless_the_caller_had_little_time() {
    let sim = Sim::new();
    let hangs = |_| pending::<Result<(), ()>>();
    let by_attempt = breaker(&sim, 1);
    let builder = policy(&sim).attempt_timeout(2 * SEC).breaker(Arc::clone(&by_attempt));
    let policy_by_attempt = builder.build().expect("valid");
    let hurried = policy_by_attempt.until(Deadline::within_at(sim.now(), SEC));
    let error = sim.block_on(hurried.call_async(sim.clone(), hangs)).expect_err("it hangs");
    assert_eq!(error.cause, AttemptError::TimedOut(DeadlineExceeded));
    assert_eq!((by_attempt.state(), by_attempt.stats().calls), (BreakerState::Closed, 0));
    assert!(sim.block_on(policy_by_attempt.call_async(sim.clone(), hangs)).is_err());
    assert_eq!(by_attempt.state(), BreakerState::Open);

    // Without a timeout for attempts, that of the whole call counts.
    let by_call = breaker(&sim, 1);
    let builder = policy(&sim).timeout(2 * SEC).breaker(Arc::clone(&by_call));
    let policy = builder.build().expect("valid");
    assert!(sim.block_on(policy.call_async(sim.clone(), hangs)).is_err());
    assert_eq!(by_call.state(), BreakerState::Open);
}

#[test]
fn no_call_is_made_after_the_deadline() {
    let sim = Sim::new();
    let policy = policy(&sim).build().expect("valid").until(Deadline::at(sim.now()));
    let result = policy.call(sim.blocking(), |_| -> Result<(), ()> { unreachable!("too late") });
    assert_eq!(result.expect_err("late").cause, AttemptError::TimedOut(DeadlineExceeded));
}

/// [43]
#[test]
fn only_idempotent_calls_are_hedged() {
    for idempotent in [false, true] {
        let sim = Sim::new();
        let hedge = Hedge::builder().delay(SEC).max_ratio(1.0).clock(sim.clock.clone());
        let breaker = breaker(&sim, 1);
        let builder = policy(&sim).hedge(hedge.build().expect("valid"));
        let builder = builder.breaker(Arc::clone(&breaker)).attempt_timeout(20 * SEC);
        let policy = builder.build().expect("valid").idempotent(idempotent);
        let calls = Cell::new(0_u32);
        let work = |_| {
            calls.set(calls.get() + 1);
            let timer = sim.sleep(10 * SEC / calls.get().pow(3));
            async move {
                timer.await;
                Ok::<_, ()>(())
            }
        };
        assert_eq!(sim.block_on(policy.call_async(sim.clone(), work)), Ok(()));
        assert_eq!(calls.get(), 1 + u32::from(idempotent));
        assert_eq!(sim.elapsed() < 10 * SEC, idempotent);
        // The slower attempt was dropped, which is not a failure.
        assert_eq!((breaker.state(), sim.timers()), (BreakerState::Closed, 0));
    }
}

#[test]
fn a_panic_is_a_failure_and_ends_the_permit() {
    let sim = Sim::new();
    let (breaker, bulkhead) = (breaker(&sim, 1), bulkhead(&sim, 1, 0));
    let builder = policy(&sim).breaker(Arc::clone(&breaker)).bulkhead(Arc::clone(&bulkhead));
    let policy = builder.retry(retry(&sim).build().expect("valid")).build().expect("valid");
    let panicked = catch_unwind(AssertUnwindSafe(|| {
        policy.call(|_| {}, |_| -> Result<(), ()> { panic!("in the call") })
    }));
    assert!(panicked.is_err());
    assert_eq!((breaker.state(), bulkhead.available()), (BreakerState::Open, 1));
}

#[test]
fn a_call_can_be_dropped_at_every_await() {
    let mut ended = 0;
    for polls in 0..40 {
        let sim = Sim::new();
        let hedge = Hedge::builder().delay(SEC).max_ratio(1.0).clock(sim.clock.clone());
        let (breaker, bulkhead) = (breaker(&sim, 3), bulkhead(&sim, 2, 8));
        let builder = policy(&sim).breaker(Arc::clone(&breaker)).bulkhead(Arc::clone(&bulkhead));
        let builder = builder.hedge(hedge.build().expect("valid"));
        let builder = builder.retry(retry(&sim).build().expect("valid")).attempt_timeout(5 * SEC);
        let policy = builder.build().expect("valid");
        let done = sim.poll_times(
            polls,
            policy.call_async(sim.clone(), |_| {
                let timer = sim.sleep(3 * SEC);
                async move {
                    timer.await;
                    Err::<(), _>(())
                }
            }),
        );
        assert_eq!((bulkhead.available(), bulkhead.waiting(), sim.timers()), (2, 0, 0));
        let stats = breaker.stats();
        assert_eq!(stats.failures, stats.calls, "dropped attempts do not count");
        ended += u32::from(done.is_some());
    }
    assert!((10..40).contains(&ended), "{ended}");
}

/// Without a budget, an outage sees four times the calls.
#[test]
fn a_budget_limits_the_calls_during_an_outage() {
    let sim = Sim::new();
    let budget = RetryBudget::ratio(0.2).per_second(0.0).build().expect("valid");
    let retry = retry(&sim).max_attempts(4).budget(budget).build().expect("valid");
    let policy = policy(&sim).retry(retry).build().expect("valid");
    let mut calls = 0;
    for _ in 0..2_000 {
        sim.clock.advance(Duration::from_millis(1));
        let fail = |_| {
            calls += 1;
            Err::<(), _>(())
        };
        let _ = policy.call(|_| {}, fail);
    }
    assert!((2_390..=2_400).contains(&calls), "{calls}");
}

#[test]
fn invalid_options_are_refused() {
    let error = Policy::builder().timeout(Duration::ZERO).build().unwrap_err();
    assert_eq!(error.option(), "timeout");
    assert!(Policy::builder().attempt_timeout(Duration::ZERO).build().is_err());
    assert!(Policy::builder().timeout(Duration::MAX).build().is_ok());
    let builder = Policy::builder().bulkhead(Bulkhead::builder(1).build().expect("valid"));
    let error = builder.clock(ManualClock::new()).build().unwrap_err();
    assert_eq!(error.option(), "clock", "the bulkhead has another clock");
}
