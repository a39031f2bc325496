//! What a client promises, and the verdict on one promise.

use std::fmt;

/// Something that a client should do in every outage. The [crate page](crate#properties) has the
/// exact margins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Property {
    /// Hardly any more calls fail than without any protection.
    NoHarm,
    /// Soon after the trouble, failures are back at their usual level. Each call ends.
    Recovery,
    /// A noisy neighbor does not make the calls of others fail.
    Isolation,
    /// Idempotent calls succeed while the healthy servers have enough capacity. This needs retries.
    ///
    /// It applies only to a client that [chooses among servers](crate::Cluster::servers).
    Failover,
    /// A server that fails all calls soon gets hardly any. This needs outlier detection or retries.
    ///
    /// It applies only to a client that [chooses among servers](crate::Cluster::servers).
    Avoidance,
    /// If all servers hang, callers soon stop waiting for them. This needs a circuit breaker.
    FailFast,
    /// Retries that do not help add little load, so there is no retry storm.
    Amplification,
    /// No call that is not idempotent may have been executed twice.
    AtMostOnce,
}

impl Property {
    /// All properties.
    pub const ALL: &[Self] = &[
        Self::NoHarm,
        Self::Recovery,
        Self::Isolation,
        Self::Failover,
        Self::Avoidance,
        Self::FailFast,
        Self::Amplification,
        Self::AtMostOnce,
    ];

    /// Returns what the property needs to apply.
    pub(crate) fn condition(self) -> &'static str {
        match self {
            Self::NoHarm | Self::Recovery | Self::Amplification => "a scenario",
            Self::Isolation => "a noisy neighbor without a fault",
            Self::Failover => "a client that chooses among servers, reads, and spare capacity",
            Self::Avoidance => "a client that chooses among servers, and a broken one",
            Self::FailFast => "a long hang of all servers",
            Self::AtMostOnce => "calls that are not idempotent",
        }
    }

    /// Returns what a check of the property counts.
    fn unit(self) -> &'static str {
        match self {
            Self::NoHarm | Self::Isolation | Self::Avoidance => "failed calls",
            Self::Recovery => "calls that failed late or never ended",
            Self::Failover => "failed idempotent calls",
            Self::FailFast => "timeouts of waiting",
            Self::Amplification => "failed retries",
            Self::AtMostOnce => "repeated writes",
        }
    }
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}"))
    }
}

/// The result of checking one [`Property`] in one scenario.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Check {
    /// The property.
    pub property: Property,
    /// The count that the client had.
    pub found: f64,
    /// The highest count that passes, including the margin for chance.
    pub allowed: f64,
    /// Why a count above `allowed` is not a violation. This is `None` for a count that passes.
    pub excuse: Option<Excuse>,
}

impl Check {
    /// Returns whether the count is too high, and has no excuse.
    pub fn is_violation(&self) -> bool {
        self.found > self.allowed && self.excuse.is_none()
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { property, found, allowed, excuse } = self;
        match excuse {
            Some(excuse) => write!(f, "excused ({excuse})")?,
            None if self.is_violation() => f.write_str("violated")?,
            None => f.write_str("held")?,
        }

        write!(
            f,
            ": {property}, {found:.0} {}, at most {:.0} allowed",
            property.unit(),
            allowed.floor()
        )
    }
}

/// The reason why a scenario is exempt from a [`Property`]: its servers are overloaded in a way
/// that retries, breakers, and balancers cannot repair.
///
/// A [`Check`] whose count is too high is no violation if it has an excuse. Reports show such a
/// check as "excused", and the scenario passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "exemption")]
#[non_exhaustive]
pub enum Excuse {
    /// The healthy servers would be more than 90% busy, and do not shed load. Any failover
    /// overloads them (a cascading failure), and only a concurrency limit helps.
    Cascade,
    /// The servers execute a long queue of canceled calls, and the baseline fails at least as
    /// often. No client can take that work back.
    Backlog,
}

impl fmt::Display for Excuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Cascade => "cascade",
            Self::Backlog => "backlog",
        })
    }
}
