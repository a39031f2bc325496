use core::fmt;

#[cfg(feature = "std")]
use voussoir_core::Outcome;

/// Whether a backend can serve calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum Health {
    /// The backend can serve calls.
    Healthy,
    /// The backend cannot serve calls.
    Unhealthy,
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        })
    }
}

/// How many consecutive health checks change the health of a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
pub struct HealthPolicy {
    /// The number of consecutive failures that make a backend unhealthy. 3 by default.
    pub unhealthy_after: u32,
    /// The number of consecutive successes that make a backend healthy again. 2 by default.
    pub healthy_after: u32,
    /// Whether the first check of a backend decides alone, as in Envoy. A backend that is down when
    /// you add it then gets no calls after its first check. Off by default.
    pub first_decides: bool,
}

impl Default for HealthPolicy {
    fn default() -> Self {
        Self { unhealthy_after: 3, healthy_after: 2, first_decides: false }
    }
}

/// The health of one backend, derived from consecutive health checks.
#[cfg(feature = "std")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HealthState {
    health: Health,
    /// The number of consecutive checks that contradict `health`.
    streak: u32,
    /// Whether any check was made.
    checked: bool,
}

#[cfg(feature = "std")]
impl Default for HealthState {
    /// Returns a healthy state: a backend gets calls until checks fail.
    fn default() -> Self {
        Self { health: Health::Healthy, streak: 0, checked: false }
    }
}

#[cfg(feature = "std")]
impl HealthState {
    /// Returns the current health.
    pub(crate) const fn health(self) -> Health {
        self.health
    }

    /// Returns the state after one more check.
    ///
    /// Failures and timeouts count as failed checks. Refused and ignored checks change nothing.
    #[must_use = "`observe` returns the new state and does not change `self`"]
    pub(crate) const fn observe(self, outcome: Outcome, policy: &HealthPolicy) -> Self {
        let found = match outcome {
            Outcome::Success => Health::Healthy,
            Outcome::Failure | Outcome::TimedOut => Health::Unhealthy,
            Outcome::Refused | Outcome::Ignored => return self,
        };
        let needed = match (self.health, found) {
            (Health::Healthy, Health::Unhealthy) => policy.unhealthy_after,
            (Health::Unhealthy, Health::Healthy) => policy.healthy_after,
            (health, _) => return Self { health, streak: 0, checked: true },
        };
        let streak = self.streak.saturating_add(1);
        if streak >= needed || (policy.first_decides && !self.checked) {
            Self { health: found, streak: 0, checked: true }
        } else {
            Self { health: self.health, streak, checked: true }
        }
    }
}
