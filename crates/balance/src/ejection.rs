use core::time::Duration;

#[cfg(feature = "std")]
use voussoir_core::{Nanos, Outcome};

/// When failing calls take a backend out of service for a while (outlier ejection).
///
/// A backend is ejected if more than `failure_rate` of its calls in the last `window` failed and there
/// were at least `min_calls`. It returns by itself. Each further ejection lasts `base_duration` longer,
/// up to `max_duration`, so a backend that fails again and again is away most of the time. Each
/// `window` without an ejection makes the next one shorter again.
///
/// At most `max_share` of the backends are ejected at the same time, but always one may be. Failures
/// and timeouts count as failed calls. Refused and ignored calls do not count.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
pub struct EjectionPolicy {
    /// The highest share of failed calls that is tolerated. 0.5 by default.
    pub failure_rate: f64,
    /// The number of calls in the window from which on the share is judged. 20 by default, as in
    /// Hystrix.
    pub min_calls: u32,
    /// The time for which calls are remembered, to a tenth of it. 10 s by default, as in Envoy and
    /// Hystrix.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub window: Duration,
    /// The duration of the first ejection. 30 s by default, as in Envoy.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub base_duration: Duration,
    /// The longest duration of an ejection. 5 min by default, as in Envoy.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub max_duration: Duration,
    /// The share of the backends that can be ejected at the same time. 0.1 by default, as in Envoy.
    pub max_share: f64,
}

impl Default for EjectionPolicy {
    fn default() -> Self {
        Self {
            failure_rate: 0.5,
            min_calls: 20,
            window: Duration::from_secs(10),
            base_duration: Duration::from_secs(30),
            max_duration: Duration::from_secs(5 * 60),
            max_share: 0.1,
        }
    }
}

impl EjectionPolicy {
    /// Returns how many of `backends` can be ejected at the same time.
    #[cfg(feature = "std")]
    #[expect(clippy::cast_sign_loss, reason = "a share is not negative")]
    pub(crate) fn max_ejected(&self, backends: usize) -> usize {
        ((backends as f64 * self.max_share) as usize).max(1)
    }
}

#[cfg(feature = "std")]
const BUCKETS: usize = 10;

#[cfg(feature = "std")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Bucket {
    calls: u32,
    failures: u32,
}

/// The recent calls of one backend, and its ejection.
#[cfg(feature = "std")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EjectionState {
    buckets: [Bucket; BUCKETS],
    /// The current tenth of a window, counted from the origin of the clock.
    tenth: u64,
    /// The end of the last ejection.
    ejected_until: Nanos,
    /// The number of recent ejections, which makes the next one longer.
    ejections: u32,
}

#[cfg(feature = "std")]
impl EjectionState {
    /// Counts a call that ended at `now`, and returns whether the backend should be ejected.
    ///
    /// Calls that end during an ejection do not count, because they began before it.
    #[must_use = "the caller decides whether to eject the backend"]
    pub(crate) fn observe_at(
        &mut self,
        now: Nanos,
        outcome: Outcome,
        policy: &EjectionPolicy,
    ) -> bool {
        let failed = matches!(outcome, Outcome::Failure | Outcome::TimedOut);
        if self.is_ejected_at(now) || !(failed || outcome == Outcome::Success) {
            return false;
        }
        self.advance(now, policy.window);
        let bucket = &mut self.buckets[(self.tenth % BUCKETS as u64) as usize];
        bucket.calls = bucket.calls.saturating_add(1);
        bucket.failures = bucket.failures.saturating_add(u32::from(failed));

        let calls: u64 = self.buckets.iter().map(|bucket| u64::from(bucket.calls)).sum();
        let failures: u64 = self.buckets.iter().map(|bucket| u64::from(bucket.failures)).sum();
        calls >= u64::from(policy.min_calls) && failures as f64 > policy.failure_rate * calls as f64
    }

    /// Ejects the backend at `now`, forgets its calls, and returns the duration of the ejection.
    pub(crate) fn eject_at(&mut self, now: Nanos, policy: &EjectionPolicy) -> Duration {
        let quiet = now.saturating_duration_since(self.ejected_until).as_nanos();
        let forgiven = u32::try_from(quiet / policy.window.as_nanos().max(1)).unwrap_or(u32::MAX);
        self.ejections = self.ejections.saturating_sub(forgiven).saturating_add(1);
        let duration = policy.base_duration.saturating_mul(self.ejections).min(policy.max_duration);
        self.ejected_until = now.saturating_add(duration);
        self.buckets = [Bucket::default(); BUCKETS];
        duration
    }

    /// Returns whether the backend is ejected at `now`.
    fn is_ejected_at(&self, now: Nanos) -> bool {
        now < self.ejected_until
    }

    /// Clears the buckets that are older than a window. If the clock went backward, calls count in
    /// the latest bucket.
    fn advance(&mut self, now: Nanos, window: Duration) {
        let length = (Nanos::from_duration(window).as_nanos() / BUCKETS as u64).max(1);
        let tenth = now.as_nanos() / length;
        let passed = tenth.saturating_sub(self.tenth);
        for back in 0..passed.min(BUCKETS as u64) {
            self.buckets[((tenth - back) % BUCKETS as u64) as usize] = Bucket::default();
        }
        self.tenth = self.tenth.max(tenth);
    }
}
