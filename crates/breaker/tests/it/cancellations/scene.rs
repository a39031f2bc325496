//! The parts of a scene: an ordinary program that makes many calls, and cancels some.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

use test_support::{cases, seed};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use voussoir_breaker::{Hedge, Policy, Retry};
use voussoir_core::internal::Random;

use crate::common::{MS, SECOND};

pub(super) const HANG: Duration = Duration::from_mins(1);

pub(super) fn retrying(attempt_timeout: Duration) -> Policy {
    let options = Policy::builder().timeout(60 * SECOND).attempt_timeout(attempt_timeout);
    options.idempotent().retry(Retry::default()).build().unwrap()
}

pub(super) fn hedging(delay: Duration) -> Policy {
    Policy::builder().timeout(10 * SECOND).hedge(Hedge::new(delay)).build().unwrap()
}

/// Calls a service that answers in 50 ms, but not before it is `awake`.
pub(super) async fn ask(policy: &Policy, awake: Instant) -> Result<(), ()> {
    let work = async |_| {
        sleep_until(awake.max(Instant::now()) + 50 * MS).await;
        Ok::<(), ()>(())
    };
    policy.call_async(work).await.map_err(drop)
}

/// Calls a service that needs the `time` of each attempt.
pub(super) async fn call(policy: &Policy, time: impl Fn(bool) -> Duration) -> Result<(), ()> {
    let work = async |attempt: voussoir_breaker::Attempt| {
        sleep(time(attempt.is_hedge)).await;
        Ok::<(), ()>(())
    };
    policy.call_async(work).await.map_err(drop)
}

/// The dice of a scene, and its count of the calls that someone has waited for.
pub(super) struct Scene {
    random: RefCell<Random>,
    good: Cell<u32>,
    bad: Cell<u32>,
}

impl Scene {
    pub(super) fn new() -> Self {
        Random::seed_thread(seed());
        Self { random: Random::seeded(seed()).into(), good: 0.into(), bad: 0.into() }
    }

    pub(super) fn rounds() -> Range<u32> {
        0..cases(500, 10_000)
    }

    pub(super) fn happens(&self, percent: u32) -> bool {
        self.random.borrow_mut().below(100) < percent
    }

    pub(super) fn millis(&self, range: Range<u32>) -> Duration {
        (range.start + self.random.borrow_mut().below(range.end - range.start)) * MS
    }

    /// Returns `pause` in `percent` of the cases, and zero otherwise.
    pub(super) fn sometimes(&self, percent: u32, pause: Duration) -> Duration {
        if self.happens(percent) { pause } else { Duration::ZERO }
    }

    /// Types five letters, each of which cancels the `search` for the one before.
    pub(super) async fn type_ahead<T>(&self, search: impl AsyncFn() -> T) {
        for _ in 0..5 {
            let gap = self.millis(if self.happens(15) { 600..2_000 } else { 80..300 });
            _ = tokio::join!(timeout(gap, search()), sleep(gap));
        }
    }

    pub(super) fn count(&self, is_good: bool) {
        let counter = if is_good { &self.good } else { &self.bad };
        counter.update(|count| count + 1);
    }

    /// Waits for `work`, and counts it as bad if it takes more than a second.
    pub(super) async fn expect_quick(&self, work: impl Future) {
        let start = Instant::now();
        work.await;
        self.count(start.elapsed() <= SECOND);
    }

    /// Asserts that at most one further call in 100 went badly. `usual_percent` is the share under
    /// a policy that ignores cancellations, to which chance can add five standard deviations.
    #[track_caller]
    pub(super) fn assert_unharmed(&self, usual_percent: f64) {
        let bad = f64::from(self.bad.get());
        let all = bad + f64::from(self.good.get());
        let usual = all * usual_percent / 100.0;

        let most = (usual + 5.0 * usual.sqrt() + all / 100.0).ceil();
        println!("seed {}: {bad} of {all} calls went badly", seed());
        assert!(all > 0.0 && bad <= most, "at most {most} may go badly");
    }
}
