//! Which servers belong to the cluster at which time.

use std::time::Duration;

use crate::scenario::Scenario;

/// How many times slower a server is just after it starts. The factor falls linearly to 1 during
/// the warm-up.
const COLD_SLOWDOWN: f64 = 3.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub(crate) struct Change {
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub(crate) at: Duration,
    pub(crate) server: usize,
    pub(crate) kind: ChangeKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub(crate) enum ChangeKind {
    Join,
    Leave,
    Weight(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) id: usize,
    pub(crate) weight: u32,
    pub(crate) is_remote: bool,
    pub(crate) is_standby: bool,
}

pub(crate) fn preferred(members: &[Member]) -> Vec<Member> {
    let needs_standbys = members.iter().all(|member| member.is_standby);
    members.iter().copied().filter(|member| member.is_standby == needs_standbys).collect()
}

pub(crate) fn total_weight<'a>(members: impl IntoIterator<Item = &'a Member>) -> f64 {
    members.into_iter().map(|member| f64::from(member.weight)).sum()
}

impl Scenario {
    pub(crate) fn member(&self, id: usize) -> Member {
        Member {
            id,
            weight: self.weights.get(id).copied().unwrap_or(1),
            is_remote: self.remote.contains(&id),
            is_standby: self.standby.contains(&id),
        }
    }

    /// Returns the number of servers, including those that join later.
    pub(crate) fn all_servers(&self) -> usize {
        self.servers.saturating_add(self.joins().count())
    }

    pub(crate) fn first_members(&self) -> Vec<Member> {
        (0..self.servers).map(|id| self.member(id)).collect()
    }

    pub(crate) fn members_at(&self, at: Duration) -> Vec<Member> {
        let mut members = self.first_members();
        for change in self.changes.iter().filter(|change| change.at <= at) {
            self.apply(change, &mut members);
        }
        members
    }

    pub(crate) fn apply(&self, change: &Change, members: &mut Vec<Member>) {
        match change.kind {
            ChangeKind::Join => members.push(self.member(change.server)),
            ChangeKind::Leave => members.retain(|member| member.id != change.server),
            ChangeKind::Weight(weight) => {
                if let Some(member) = members.iter_mut().find(|member| member.id == change.server) {
                    member.weight = weight;
                }
            }
        }
    }

    /// Returns the total weight of the local primary servers at the start of the scenario. These
    /// servers are meant to carry the traffic while all is well.
    pub(crate) fn local_weight(&self) -> f64 {
        total_weight(self.first_members().iter().filter(|it| !it.is_remote && !it.is_standby))
    }

    /// Returns the times at which servers join or restart. `includes` selects the servers by id.
    pub(crate) fn cold_starts(
        &self,
        includes: impl Fn(usize) -> bool + Copy,
    ) -> impl Iterator<Item = Duration> {
        let joins = self.joins().filter(move |join| includes(join.server));
        let restarts = self.faults.iter().filter(move |fault| {
            fault.kind.ends_with_restart()
                && fault.servers.clone().is_none_or(|mut servers| servers.any(includes))
        });
        joins.map(|join| join.at).chain(restarts.map(|fault| fault.time.end))
    }

    pub(crate) fn slowdown(&self, server: usize, at: Duration) -> f64 {
        if self.warm_up.is_zero() {
            return 1.0;
        }

        let starts = self.cold_starts(|id| id == server);
        let age = starts.filter_map(|start| at.checked_sub(start)).min();
        let warmth = age.map_or(1.0, |age| age.div_duration_f64(self.warm_up).min(1.0));
        COLD_SLOWDOWN - (COLD_SLOWDOWN - 1.0) * warmth
    }

    fn joins(&self) -> impl Iterator<Item = &Change> {
        self.changes.iter().filter(|change| change.kind == ChangeKind::Join)
    }
}
