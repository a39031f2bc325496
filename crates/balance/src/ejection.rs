//! Takes a backend out of service for a while if its calls fail.

use std::time::Duration;

use voussoir_core::internal::RecentSuccesses;
use voussoir_core::{Nanos, Outcome};

/// The rules by which failing calls take a backend out of service for a while (outlier ejection).
///
/// By default, a backend is ejected for 30 s as soon as 10 of its newest 20 calls have failed. [`Outcome`] lists
/// what counts as a failure. The backend returns by itself, so it needs no circuit breaker.
///
/// ```
/// # mod voussoir { pub mod balance { pub use voussoir_balance::*; } }
/// use voussoir::balance::{Algorithm, Backend, Balancer, EjectionPolicy};
///
/// let balancer = Balancer::builder(Algorithm::RoundRobin)
///     .backends(["a", "b"].map(|id| Backend::new(id, ())))
///     .ejection(EjectionPolicy::default().window(4))
///     .build()?;
/// balancer.pick_ordered(["a"])?.failure();
/// balancer.pick_ordered(["a"])?.failure();
/// assert!(balancer.backends()[0].ejected);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[must_use = "pass it to the builder of a balancer"]
pub struct EjectionPolicy {
    pub(crate) failure_rate: f64,
    pub(crate) window: u32,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub(crate) base_duration: Duration,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub(crate) max_duration: Duration,
    pub(crate) max_share: f64,
}

impl Default for EjectionPolicy {
    fn default() -> Self {
        Self {
            failure_rate: 0.5,
            window: 20,
            base_duration: Duration::from_secs(30),
            max_duration: Duration::from_secs(5 * 60),
            max_share: 0.5,
        }
    }
}

impl EjectionPolicy {
    /// Ejects a backend if at least this share of a full window has failed. The default is 0.5.
    pub fn failure_rate(self, failure_rate: f64) -> Self {
        Self { failure_rate, ..self }
    }

    /// Sets how many of the newest calls count, from 1 to 128. The default is 20.
    pub fn window(self, calls: u32) -> Self {
        Self { window: calls, ..self }
    }

    /// Sets the duration of the first ejection. The default is 30 s.
    ///
    /// Each further ejection is longer by this time. Each such time in service makes the next one shorter again.
    pub fn base_duration(self, base_duration: Duration) -> Self {
        Self { base_duration, ..self }
    }

    /// Sets the longest duration of an ejection. The default is 5 min.
    pub fn max_duration(self, max_duration: Duration) -> Self {
        Self { max_duration, ..self }
    }

    /// Sets the share of the backends that can be ejected at the same time. The default is 0.5.
    ///
    /// 0 turns ejection off. Any other share allows at least one backend. Draining backends do not count. If
    /// standbys should take over when the calls to all other backends fail, use 1.
    pub fn max_share(self, max_share: f64) -> Self {
        Self { max_share, ..self }
    }

    #[expect(clippy::cast_sign_loss, reason = "a share is not negative")]
    pub(crate) fn max_ejected(&self, backends: usize) -> usize {
        ((backends as f64 * self.max_share) as usize).max(usize::from(self.max_share > 0.0))
    }
}

/// The recent calls of one backend, and its ejections.
#[derive(Default)]
pub(crate) struct EjectionState {
    /// One bit per call, which is set for a failure. The lowest bit is the newest call.
    calls: u128,
    successes: RecentSuccesses,
    /// The end of the last ejection.
    ejected_until: Nanos,
    /// The number of recent ejections, which makes the next one longer.
    ejections: u32,
}

impl EjectionState {
    /// Counts a call that ended at `now` after `time`, and returns whether the backend should be ejected.
    pub(crate) fn count(
        &mut self,
        outcome: Outcome,
        time: Duration,
        now: Nanos,
        policy: &EjectionPolicy,
    ) -> bool {
        let failed = self.successes.judge(outcome, time, now).is_failure()
            || (outcome == Outcome::Abandoned && self.successes.is_silent());
        if !failed && outcome != Outcome::Success {
            return false;
        }
        // Calls that end during an ejection must not cause the next one.
        if now < self.ejected_until {
            return false;
        }
        self.calls = self.calls << 1 | u128::from(failed);
        let failures = (self.calls << (u128::BITS - policy.window)).count_ones();
        failed && f64::from(failures) / f64::from(policy.window) >= policy.failure_rate
    }

    /// Ejects the backend, forgets its calls, and returns the duration of the ejection.
    pub(crate) fn eject(&mut self, now: Nanos, policy: &EjectionPolicy) -> Duration {
        let in_service = now.saturating_duration_since(self.ejected_until).as_nanos();
        let forgiven =
            u32::try_from(in_service / policy.base_duration.as_nanos()).unwrap_or(u32::MAX);
        self.ejections = self.ejections.saturating_sub(forgiven).saturating_add(1);
        let duration = policy.base_duration.saturating_mul(self.ejections).min(policy.max_duration);
        self.ejected_until = now.saturating_add(duration);
        self.calls = 0;
        duration
    }
}
