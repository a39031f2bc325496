//! What a client promises, and the verdict on one promise.

use std::fmt;

/// Something that a client should do in every outage. The [crate page](crate#properties) says
/// exactly when each property applies, and how much deviation it tolerates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Property {
    /// Your client fails hardly any more calls than a client with no protection except a timeout.
    NoHarm,
    /// Soon after the [trouble](crate#properties) ends, failures are back to their usual level. In
    /// addition, no call hangs forever.
    Recovery,
    /// A noisy neighbor does not cause other callers' calls to fail.
    Isolation,
    /// When some servers fail, idempotent calls still succeed as long as the healthy servers have
    /// enough capacity. Your client needs retries for this.
    ///
    /// This property only applies to a client that [chooses among
    /// servers](crate::Cluster::servers).
    Failover,
    /// When a server fails every call, your client soon stops losing calls to that server. It needs
    /// outlier detection or retries for this.
    ///
    /// This property only applies to a client that [chooses among
    /// servers](crate::Cluster::servers).
    Avoidance,
    /// If all servers hang, callers soon stop waiting for them. Your client needs a circuit breaker
    /// for this.
    FailFast,
    /// Unsuccessful retries add little load, so your client does not cause a retry storm.
    Amplification,
    /// If a call is not idempotent, there is no chance that it was executed twice.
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

    /// Describes what a scenario must have for the property to be checked.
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
    /// The property that was checked.
    pub property: Property,
    /// The count that was measured for your client, such as its number of failed calls. The [crate
    /// page](crate#properties) lists what each property counts.
    pub found: f64,
    /// The highest count that passes, including the margin for chance.
    pub allowed: f64,
    /// The reason why a count above `allowed` is not a violation, if there is one. This is always
    /// `None` for a count that passes.
    pub excuse: Option<Excuse>,
}

impl Check {
    /// Returns `true` if `found` exceeds `allowed`, and there is no excuse.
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
/// If a [`Check`] has an excuse, its count is too high, but it is not a violation. Reports show the
/// check as "excused", and the scenario passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "exemption")]
#[non_exhaustive]
pub enum Excuse {
    /// The healthy servers would be more than 90% busy if they took all calls, and they do not shed
    /// load. Any failover overloads them (a cascading failure), so only a concurrency limit would
    /// help.
    Cascade,
    /// The servers are still working through a long queue of calls that the client has canceled,
    /// and the baseline fails at least as often as your client. No client can take that work back.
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
