//! Computes how much traffic a scenario's healthy servers could serve, so that the properties do
//! not demand the impossible from a client.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::scenario::Scenario;
use crate::scenario::fault::Fault;
use crate::scenario::membership::{Member, preferred, total_weight};
use crate::time::{Period, TICK, seconds};

/// The longest time that a circuit breaker is given to notice the end of an outage.
const LONGEST_GRACE: Duration = Duration::from_secs(5);

/// The servers that no fault affects at one moment.
pub(crate) struct Healthy {
    pub(crate) members: Vec<Member>,
    pub(crate) are_all: bool,
    /// Their utilization if they got all calls. Cold servers count with the capacity that they have
    /// at that moment.
    pub(crate) utilization: f64,
}

impl Scenario {
    /// Returns the healthy servers at the moment when their capacity is lowest. Only the start of
    /// each fault and the membership changes during it are considered.
    pub(crate) fn fewest_healthy(&self) -> Option<Healthy> {
        let moments = self.faults.iter().flat_map(|fault| self.turning_points(fault));
        let healthy = moments.map(|at| self.healthy_at(at));
        // On a tie, keep the first moment. `max_by` would keep the last.
        healthy
            .reduce(|worst, next| if next.utilization > worst.utilization { next } else { worst })
    }

    /// Returns whether no server is healthy when `fault` starts, nor at any membership change
    /// during it.
    pub(crate) fn is_total(&self, fault: &Fault) -> bool {
        self.turning_points(fault).all(|at| self.healthy_at(at).members.is_empty())
    }

    /// Returns a grace period after each fault that ends while no server is healthy.
    pub(crate) fn grace_periods(&self) -> Vec<Period> {
        let ends_outage = |fault: &&Fault| {
            self.healthy_at(fault.time.end.saturating_sub(TICK)).members.is_empty()
        };

        let grace = |fault: &Fault| Period {
            start: fault.time.end,
            end: fault.time.end + (fault.time.length() / 2).min(LONGEST_GRACE),
        };
        self.faults.iter().filter(ends_outage).map(grace).collect()
    }

    /// Returns whether the servers shed load: their queue is so short that, at the mean service
    /// time, even its last call is answered within half of the time that the client waits.
    pub(crate) fn sheds_load(&self) -> bool {
        let time = self.timeout.min(self.patience.unwrap_or(Duration::MAX));
        self.queue.is_some_and(|queue| {
            let turns = queue as f64 / self.workers as f64 + 1.0;
            turns * self.service_time.as_secs_f64() < time.as_secs_f64() / 2.0
        })
    }

    /// Estimates how long each process needs to send this many calls to every server in the
    /// weighted round robin.
    pub(crate) fn time_for_calls_per_server(&self, calls: f64, at: Duration) -> Duration {
        let members = preferred(&self.members_at(at));
        let smallest = members.iter().map(|member| member.weight).min().unwrap_or(1);
        seconds(calls * total_weight(&members) / f64::from(smallest) / self.rate_per_process())
    }

    /// Returns the scenario with only these servers, all at normal speed, and without faults or a
    /// noisy neighbor.
    pub(crate) fn with_only(&self, members: &[Member]) -> Self {
        Self {
            servers: members.len(),
            weights: members.iter().map(|member| member.weight).collect(),
            remote: (0..members.len()).filter(|&id| members[id].is_remote).collect(),
            unequal_speeds: false,
            standby: BTreeSet::new(),
            changes: Vec::new(),
            announce_every: None,
            ..self.calm()
        }
    }

    fn healthy_at(&self, at: Duration) -> Healthy {
        let mut members = self.members_at(at);
        let usual = preferred(&members);
        let faults: Vec<_> = self.faults_at(at).collect();
        members.retain(|member| !faults.iter().any(|fault| fault.hits(member.id)));
        let members = preferred(&members);

        let capacity = members
            .iter()
            .fold(0.0, |sum, member| sum + f64::from(member.weight) / self.slowdown(member.id, at));

        Healthy { are_all: members == usual, utilization: self.utilization(capacity), members }
    }

    /// Returns the start time of `fault`, and the times of the membership changes during it.
    fn turning_points(&self, fault: &Fault) -> impl Iterator<Item = Duration> {
        let time = fault.time;
        let changes = self.changes.iter().map(|change| change.at);
        [time.start].into_iter().chain(changes.filter(move |&at| time.contains(at)))
    }
}
