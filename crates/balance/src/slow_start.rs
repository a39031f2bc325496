use core::time::Duration;

use voussoir_core::Nanos;

/// A gradual increase of the calls to a backend that has just become available, so that it can fill
/// its caches and connection pools.
///
/// During `window`, the weight is multiplied by max(`min_weight`, (t / `window`)^(1 / `aggression`)),
/// where t is the time since the backend became available. This is Envoy's formula, except that Envoy
/// uses at least 1 s for t.
///
/// Slow start applies to backends that you add to a running balancer, that become healthy again, or
/// whose ejection or drain ends.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
pub struct SlowStart {
    /// The time until the backend has its full weight. 30 s by default.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub window: Duration,
    /// The share of the weight at the start. 0.1 by default, as in Envoy.
    pub min_weight: f64,
    /// The shape of the curve: 1 is linear, 2 grows faster at first, 0.5 grows slower at first. 1 by
    /// default.
    pub aggression: f64,
}

impl Default for SlowStart {
    fn default() -> Self {
        Self { window: Duration::from_secs(30), min_weight: 0.1, aggression: 1.0 }
    }
}

impl SlowStart {
    /// Returns the share of its weight that a backend has at `now` if it became available at `since`.
    pub(crate) fn share_at(&self, now: Nanos, since: Nanos) -> f64 {
        let window = self.window.as_secs_f64();
        let passed = now.saturating_duration_since(since).as_secs_f64();
        if passed >= window {
            return 1.0;
        }
        (passed / window).powf(1.0 / self.aggression).clamp(self.min_weight, 1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Nanos, SlowStart};

    /// The values of Envoy's formula for t of at least 1 s.
    #[test]
    fn the_share_follows_the_formula_of_envoy() {
        let share = |slow_start: SlowStart, secs: u64| {
            slow_start.share_at(Nanos::from_secs(100 + secs), Nanos::from_secs(100))
        };
        let linear = SlowStart::default();
        let fast = SlowStart { window: Duration::from_secs(60), aggression: 2.0, ..linear };
        for (slow_start, secs, expected) in [
            (linear, 0, 0.1),
            (linear, 15, 0.5),
            (linear, 30, 1.0),
            (fast, 1, 0.1291),
            (fast, 15, 0.5),
        ] {
            let share = share(slow_start, secs);
            assert!((share - expected).abs() < 1e-4, "{share}, expected {expected}");
        }
    }
}
