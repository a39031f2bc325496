//! The failure detector, which keeps the last heartbeat of each other node. A node relies only on
//! its own heartbeats, not on what third nodes report, because a link can break while both of its
//! nodes are fine.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::RwLock;

use crate::db::DiskState;
use crate::message::{Heartbeat, Progress};
use crate::topology::NodeId;

/// The interval between two heartbeats.
pub(crate) const INTERVAL: Duration = Duration::from_millis(250);

/// The largest difference between two nodes' clocks, in milliseconds, at which they still count as
/// agreeing. It is half of the clock skew that replicas tolerate in the timestamps of records.
const MAX_OFFSET: u64 = 250;

/// How long a reading of another node's clock stays valid. At a drift of 100 ppm, two clocks move
/// 60 ms apart in this time.
const MAX_AGE: Duration = Duration::from_secs(600);

/// The state of this node's link to each other node of the cluster.
#[derive(Default)]
pub(crate) struct Links(RwLock<BTreeMap<NodeId, Link>>);

#[derive(Default)]
struct Link {
    /// Why the node counts as down.
    problem: Option<String>,
    last: Option<Answer>,
}

#[derive(Clone, Copy)]
struct Answer {
    heartbeat: Heartbeat,
    asked: Instant,
    received: Instant,
}

impl Links {
    /// Records the response to a heartbeat, or why there was none. Returns whether the link went
    /// from up to down, or the reverse.
    pub(crate) fn record(
        &self,
        node: &str,
        asked: Instant,
        answer: Result<Heartbeat, String>,
    ) -> bool {
        let received = Instant::now();
        let mut links = self.0.write();
        let link = links.entry(node.to_owned()).or_default();
        let was_up = link.problem.is_none();

        link.problem = match answer {
            Ok(heartbeat) => {
                link.last = Some(Answer { heartbeat, asked, received });
                (!heartbeat.disk.is_usable()).then(|| format!("{} on {node}", heartbeat.disk))
            }
            Err(problem) => Some(problem),
        };
        was_up != link.problem.is_none()
    }

    /// Forgets all nodes except these.
    pub(crate) fn retain(&self, nodes: &[NodeId]) {
        self.0.write().retain(|node, _| nodes.contains(node));
    }

    /// Returns `false` if the last heartbeat to a node failed, or if the node reported that its
    /// disk is unusable.
    pub(crate) fn is_up(&self, node: &str) -> bool {
        self.0.read().get(node).is_none_or(|link| link.problem.is_none())
    }

    /// Returns why a node counts as down.
    pub(crate) fn problem(&self, node: &str) -> Option<String> {
        self.0.read().get(node)?.problem.clone()
    }

    /// Returns whether a node has not answered a heartbeat for two intervals. This reveals a broken
    /// link before the heartbeat times out.
    pub(crate) fn is_late(&self, node: &str) -> bool {
        self.last(node).is_none_or(|last| last.received.elapsed() > 2 * INTERVAL)
    }

    /// Returns the progress that a node reported in its last heartbeat, or `Recovering` if there
    /// has been none.
    pub(crate) fn progress(&self, node: &str) -> Progress {
        self.last(node).map_or(Progress::Recovering, |last| last.heartbeat.progress)
    }

    /// Returns whether a node's last heartbeat reported a full disk.
    pub(crate) fn is_full(&self, node: &str) -> bool {
        self.last(node).is_some_and(|last| last.heartbeat.disk == DiskState::Full)
    }

    /// Returns the nodes whose last heartbeat reported a full disk.
    pub(crate) fn full(&self) -> Vec<NodeId> {
        let nodes: Vec<_> = self.0.read().keys().cloned().collect();
        nodes.into_iter().filter(|node| self.is_full(node)).collect()
    }

    /// Checks this node's time, `ours`, against the other nodes' clocks. If a majority of all
    /// clocks disagree with it, returns the median of the other nodes' clocks. Otherwise, returns
    /// `None`.
    ///
    /// Each node's last reading is advanced by the time that has since passed on the monotonic
    /// clock. A jump of this node's wall clock is therefore noticed immediately, even during a
    /// partition.
    pub(crate) fn outvote(&self, ours: u64) -> Option<u64> {
        let links = self.0.read();
        let now = Instant::now();
        let mut times = Vec::new();
        let mut against = 0;

        let answers = links.values().filter_map(|link| link.last);
        for answer in answers.filter(|answer| now - answer.asked < MAX_AGE) {
            // The other node read its clock at some moment between our request and its response, so
            // its current time is only known to lie within a range.
            let [earliest, latest] = [answer.received, answer.asked]
                .map(|read| answer.heartbeat.time.saturating_add((now - read).as_millis() as u64));
            against += usize::from(ours.clamp(earliest, latest).abs_diff(ours) > MAX_OFFSET);
            times.push(earliest);
        }

        times.sort_unstable();
        // The `+ 1` counts this node's own clock as one of the voters.
        (2 * against > times.len() + 1).then(|| times[times.len() / 2])
    }

    fn last(&self, node: &str) -> Option<Answer> {
        self.0.read().get(node)?.last
    }
}
