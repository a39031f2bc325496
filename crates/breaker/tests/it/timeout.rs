//! Timeouts, deadlines, and injected faults.

use std::cell::Cell;
use std::future::pending;
use std::ops::RangeInclusive;
use std::time::Duration;

use proptest::prelude::*;
use voussoir_breaker::{
    ConfigError, Deadline, DeadlineExceeded, Faults, FaultsConfig, ManualClock, Nanos, Sleep,
    Timeout, TimeoutError,
};

use crate::common::Sim;

const SEC: Duration = Duration::from_secs(1);

fn timeout(sim: &Sim) -> Timeout<ManualClock> {
    Timeout::new(SEC).expect("valid").clock(sim.clock.clone())
}

#[test]
fn a_late_future_is_dropped_with_its_timer() {
    struct Dropped<'a>(&'a Cell<bool>);
    impl Drop for Dropped<'_> {
        fn drop(&mut self) {
            self.0.set(true);
        }
    }

    let sim = Sim::new();
    let dropped = Cell::new(false);
    let guard = Dropped(&dropped);
    let result = sim.block_on(timeout(&sim).call_async(sim.clone(), |_| async move {
        let _guard = guard;
        pending::<Result<(), ()>>().await
    }));
    assert_eq!(result, Err(TimeoutError::TimedOut(DeadlineExceeded)));
    assert_eq!((dropped.get(), sim.elapsed(), sim.timers()), (true, SEC, 0));
}

#[test]
fn an_answer_at_the_deadline_counts() {
    let sim = Sim::new();
    let timer = sim.sleep(SEC);
    let work = |_| async move {
        timer.await;
        Ok::<_, ()>(7)
    };
    assert_eq!(sim.block_on(timeout(&sim).call_async(sim.clone(), work)), Ok(7));
}

/// The timer started after the first poll, with the time that was left before it.
#[test]
fn a_long_first_poll_does_not_extend_the_timeout() {
    for (first_poll, total) in [(SEC * 4 / 5, SEC), (2 * SEC, 2 * SEC)] {
        let sim = Sim::new();
        let result = sim.block_on(timeout(&sim).call_async(sim.clone(), |_| async {
            sim.clock.advance(first_poll);
            pending::<Result<(), ()>>().await
        }));
        assert!(result.is_err());
        assert_eq!(sim.elapsed(), total);
    }
}

#[test]
fn deadlines_at_the_ends_of_the_clock_are_harmless() {
    assert!(Deadline::NEVER.check_at(Nanos::MAX).is_ok());
    assert_eq!(Deadline::within_at(Nanos::MAX, SEC), Deadline::NEVER);
    assert_eq!(Deadline::within_at(Nanos::ZERO, Duration::MAX), Deadline::NEVER);
    assert_eq!(Deadline::at(Nanos::ZERO).check_at(Nanos::ZERO), Err(DeadlineExceeded));
    assert!(Timeout::new(Duration::ZERO).is_err());
    assert!(Timeout::new(Duration::MAX).is_ok());
}

fn inject(
    error_rate: f64,
    delay_rate: f64,
    delays: RangeInclusive<Duration>,
) -> Result<Faults, ConfigError> {
    let mut config = FaultsConfig::default();
    (config.error_rate, config.delay_rate) = (error_rate, delay_rate);
    (config.min_delay, config.max_delay) = delays.into_inner();
    Faults::new(config)
}

#[test]
fn faults_have_the_configured_shares() {
    let (short, long) = (Duration::from_millis(50), Duration::from_millis(100));
    let faults = inject(0.1, 0.3, short..=long);
    let faults = faults.expect("valid");
    let (mut delays, mut errors, mut both) = (Vec::new(), 0, 0);
    for _ in 0..10_000 {
        let before = delays.len();
        if faults.call(|delay| delays.push(delay), || (), || Ok(())).is_err() {
            errors += 1;
            both += delays.len() - before;
        }
    }
    // Five standard deviations of a binomial distribution.
    assert!(i32::abs(errors - 1_000) < 150, "{errors}");
    assert!(delays.len().abs_diff(3_000) < 230, "{}", delays.len());
    assert!(both.abs_diff(300) < 86, "{both}");
    assert!(delays.iter().all(|delay| (short..=long).contains(delay)));
}

#[test]
fn a_failed_call_is_delayed_and_not_made() {
    let sim = Sim::new();
    let faults = inject(1.0, 1.0, SEC..=SEC).expect("valid");
    let work = || async { unreachable!("the call fails") };
    let result = sim.block_on(faults.call_async(sim.clone(), || "injected", work));
    assert_eq!((result, sim.elapsed()), (Err::<(), _>("injected"), SEC));
    let none = Faults::new(FaultsConfig::default()).expect("valid");
    assert_eq!(none.call(|_| unreachable!(), || "injected", || Ok(1)), Ok(1));
    assert!(inject(1.1, 0.0, SEC..=SEC).is_err());
    assert!(inject(0.0, f64::NAN, SEC..=SEC).is_err());
    assert!(inject(0.0, 0.1, SEC..=Duration::ZERO).is_err());
}

proptest! {
    #[test]
    fn the_earlier_deadline_counts(a: u64, b: u64, now: u64) {
        let (a, b, now) = (Nanos::from_nanos(a), Nanos::from_nanos(b), Nanos::from_nanos(now));
        let deadline = Deadline::at(a).earlier(Deadline::at(b));
        prop_assert_eq!(deadline, Deadline::at(a.min(b)));
        prop_assert_eq!(deadline.check_at(now).is_ok(), now < a.min(b));
        let left = deadline.remaining_at(now);
        prop_assert!(left.is_zero() || Deadline::within_at(now, left) == deadline);
    }
}

#[cfg(feature = "tokio")]
mod with_tokio {
    use voussoir_breaker::{Backoff, Hedge, Retry, TokioSleep};

    use super::*;

    fn assert_send<T: Send>(future: T) -> T {
        future
    }

    #[tokio::test(start_paused = true)]
    async fn timeouts_retries_and_hedges_follow_paused_time() {
        let start = tokio::time::Instant::now();
        let timeout = Timeout::new(SEC).expect("valid");
        let hangs = |_| pending::<Result<(), ()>>();
        assert!(assert_send(timeout.call_async(TokioSleep, hangs)).await.is_err());
        // Every function from a duration to a future is a `Sleep`.
        assert!(timeout.call_async(tokio::time::sleep, hangs).await.is_err());
        assert_eq!(start.elapsed().as_secs(), 2);

        let retry = Retry::builder(Backoff::exponential(SEC)).idempotent().attempt_timeout(SEC);
        let retry = retry.build().expect("valid");
        let call = retry.call_async(TokioSleep, |_| pending::<Result<(), ()>>());
        assert_eq!(assert_send(call).await.expect_err("all attempts hang").attempts, 3);
        assert_eq!(start.elapsed().as_secs(), 2 + 1 + 1 + 1 + 2 + 1);

        let hedge = Hedge::builder().delay(SEC).max_ratio(1.0).build();
        let hedge = hedge.expect("valid");
        let call = hedge.call_async(TokioSleep, |attempt| async move {
            tokio::time::sleep(10 * SEC / attempt.number.pow(3)).await;
            Ok::<_, ()>(attempt.number)
        });
        assert_eq!(assert_send(call).await, Ok(2));
    }
}
