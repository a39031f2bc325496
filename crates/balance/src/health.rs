use std::fmt;

use voussoir_core::Outcome;

/// A backend's health, according to the active health checks that you
/// [report](crate::Balancer::report).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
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

/// The number of consecutive active health checks that it takes to change a backend's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[must_use = "pass it to the builder of a balancer"]
pub struct HealthOptions {
    pub(crate) unhealthy_after: u32,
    pub(crate) healthy_after: u32,
}

impl Default for HealthOptions {
    fn default() -> Self {
        Self { unhealthy_after: 3, healthy_after: 2 }
    }
}

impl HealthOptions {
    /// Sets how many checks in a row a backend must fail to become unhealthy. The default is 3.
    pub fn unhealthy_after(self, checks: u32) -> Self {
        Self { unhealthy_after: checks, ..self }
    }

    /// Sets how many checks in a row a backend must pass to become healthy again. The default is 2.
    pub fn healthy_after(self, checks: u32) -> Self {
        Self { healthy_after: checks, ..self }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct HealthState {
    pub(crate) current: Health,
    /// The number of consecutive checks that contradict the current health.
    streak: u32,
}

impl HealthState {
    /// A new backend counts as healthy until it fails its checks.
    pub(crate) const NEW: Self = Self { current: Health::Healthy, streak: 0 };

    /// Counts a check, and returns the new health if it has changed.
    pub(crate) fn count(&mut self, outcome: Outcome, options: HealthOptions) -> Option<Health> {
        let (found, needed) = match outcome {
            Outcome::Success => (Health::Healthy, options.healthy_after),
            Outcome::Failure | Outcome::TimedOut => (Health::Unhealthy, options.unhealthy_after),
            _ => return None,
        };

        self.streak = if found == self.current { 0 } else { self.streak + 1 };
        if self.streak < needed {
            return None;
        }

        *self = Self { current: found, streak: 0 };
        Some(found)
    }
}
