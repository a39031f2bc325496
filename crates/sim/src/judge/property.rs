//! What a client promises, and the verdict on one promise.

use std::fmt;

/// Something that a client should do in every outage.
///
/// To check the properties, the simulator runs each scenario three ways:
///
/// * The *client* run uses your client.
/// * The *calm* run uses it without faults, and without a [noisy neighbor](crate::Neighbor).
/// * The *baseline* run makes one attempt per call, with a timeout. It uses weighted round robin
///   over the current primary servers of all zones. If your client [chooses among
///   servers](crate::Cluster::servers), it is also run with random picks, and the worse run counts.
///
/// Each property compares a count from the client run with an expected count `e`. With the *margin
/// for chance*, a count passes if it is at most `e + 3·√(2e) + 5`. The table uses these terms:
///
/// * The *trouble* covers all faults and the neighbor, until all servers have [warmed
///   up](crate::Scenario::warm_up). In a generated scenario, it can outlast the last fault.
/// * A *failure* is a call that fails, or misses its [deadline](crate::Scenario::deadline). The
///   neighbor's calls count only for `Amplification`.
/// * A server is *healthy* if no fault affects it. Standbys count only if no primary server is
///   healthy.
/// * T is the timeout for one attempt, and P is the number of client processes.
///
/// | Property | When it applies | What is counted | Expected count `e` |
/// |---|---|---|---|
/// | `NoHarm` | always | failures | 1.1 × the baseline's failures + 1% of the calls during the trouble |
/// | `Recovery` | always | failures among calls that start more than 12 s + 3T after the trouble | 1.5 × the calm run's failures + 0.5% of those calls |
/// | `Isolation` | there is a neighbor, but no fault | failures | the calm run's failures (or the baseline's, if they are higher and the neighbor adds no load) + 0.2% of the calls during the trouble |
/// | `Failover` | your client chooses among servers; there is a fault, but no neighbor; and the healthy servers could take all calls while at most 70% busy | failures of idempotent calls during the trouble | 2% of those calls + the baseline's failures with only the healthy servers |
/// | `Avoidance` | as for `Failover`, with a single, lasting fault that fails every call to a server | failures after 2T + the time for 10P calls per server | 15% of the baseline's failures + its failures with only the healthy servers |
/// | `FailFast` | all servers hang, and nothing else goes wrong | the callers' total wait, in multiples of T, after 2T + 2 s + the time for 30P calls | 20% of the baseline's wait + that of 5P callers that wait throughout |
/// | `Amplification` | always | unsuccessful retries during the trouble | 20% of the calls during the trouble + 100P + P for each second of trouble |
/// | `AtMostOnce` | some calls are not idempotent | such calls that may have run twice | 0, with no margin |
///
/// Only `Failover`, `Avoidance`, and `FailFast` require a client to beat the baseline, and they
/// apply to few seeds.
///
/// # Exceptions
///
/// Besides the two [`Excuse`]s, there are two exceptions:
///
/// * After a fault on all servers, `NoHarm` has a *grace period* of half the fault's length, up to
///   5 s, because a circuit breaker needs a probe to notice the recovery.
/// * `Failover` does not apply if no retry could rescue the calls: response bodies are cut off, or
///   servers hang, pause, or slow down, and callers cancel before the timeout.
///
/// There is deliberately no exception for a circuit breaker that opens while only some calls fail,
/// because it fails the good calls, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Property {
    /// Your client fails hardly any more calls than a client with no protection except a timeout.
    NoHarm,
    /// Soon after the trouble ends, failures are back to their usual level, and no call hangs
    /// forever.
    Recovery,
    /// A noisy neighbor does not cause other callers' calls to fail.
    Isolation,
    /// When some servers fail, idempotent calls still succeed. Your client needs retries for this.
    Failover,
    /// Your client soon stops losing calls to a broken server. It needs outlier detection or
    /// retries for this.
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
    /// The count that was measured for your client, such as its number of failed calls.
    pub found: f64,
    /// The highest count that passes, including the margin for chance.
    pub allowed: f64,
    /// The reason why a count above `allowed` is not a violation. It is `None` for a count that
    /// passes.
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

        let unit = property.unit();
        write!(f, ": {property}, {found:.0} {unit}, at most {:.0} allowed", allowed.floor())
    }
}

/// The reason why a scenario passes although a count is too high: its servers are overloaded in a
/// way that retries, breakers, and balancers cannot repair.
///
/// Both excuses require that the servers do not shed enough load to answer within half the timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "exemption")]
#[non_exhaustive]
pub enum Excuse {
    /// Excuses `NoHarm` if the healthy servers would be more than 90% busy with all calls. Any
    /// failover overloads them (a cascading failure), so only a concurrency limit would help.
    Cascade,
    /// Excuses `Recovery` if the servers execute canceled calls, and the baseline fails at least as
    /// often as your client. No client can take that queued work back.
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
