//! Recovers, joins, and leaves, all in the same way: after its start and after each change of the members, a
//! node compares itself with all others, and reports its progress in its heartbeats.
//!
//! A replica that took part in a comparison refuses older topologies. So if at most one node was left out, no
//! quorum of an older topology exists any more, and the comparisons have found all its writes.

use common::Error;
use tokio::time::sleep;
use voussoir::quorum::MemberState::{Gone, Joining, Leaving, Up};

use crate::links::INTERVAL;
use crate::message::{Outcome, Progress, invalid, unavailable};
use crate::node::Node;
use crate::topology::{NodeId, REPLICAS, Topology};

impl Node {
    /// Begins to remove a member, which does not have to be running.
    pub(crate) fn remove(&self, node: &NodeId, force: bool) -> Outcome<()> {
        let members = self.topology().members.clone();
        let next = match members.state(node) {
            Gone => return Err(invalid(format!("{node} is not a member"))),
            Joining if force => Gone,
            // A leaving node is a full replica, and this one does not have the data yet.
            Joining => return Err(invalid(format!("{node} is joining: wait, or use --force"))),
            _ if !members.can_spare(node) => {
                return Err(invalid(format!("the cluster needs {REPLICAS} nodes: add one first")));
            }
            _ if force => Gone,
            _ => Leaving,
        };
        self.learn(&members.with(node, next)).map_err(unavailable)
    }

    /// Follows the changes of the members until this node has left.
    pub(crate) async fn follow_members(&self) {
        while let topology = self.topology()
            && topology.members.state(&self.me) != Gone
        {
            let (mut missing, mut partial) = (topology.others(&self.me), Vec::new());
            let is_recovering = |node: &NodeId| self.links.progress(node) == Progress::Recovering;
            while self.topology().version == topology.version {
                // A node gets its lost writes back while it recovers, so compare again afterwards.
                missing.extend(partial.extract_if(.., |node| !is_recovering(node)));
                for other in std::mem::take(&mut missing) {
                    let was_recovering = is_recovering(&other);
                    if !self.compare(&topology, &other).await {
                        missing.push(other);
                    } else if was_recovering {
                        partial.push(other);
                    }
                }
                if let Err(error) = self.advance(&topology, &missing, &partial) {
                    tracing::error!(%error, "cannot store the state of the node");
                }
                sleep(INTERVAL).await;
            }
        }
    }

    /// Takes the steps that are safe after comparisons with all nodes except `missing`. The nodes in
    /// `partial` were recovering during their comparison.
    fn advance(
        &self,
        topology: &Topology,
        missing: &[NodeId],
        partial: &[NodeId],
    ) -> Result<(), Error> {
        let (members, synced) = (&topology.members, Progress::Synced(topology.version));
        if missing.iter().any(|node| self.links.is_up(node)) {
            return Ok(());
        }
        if self.is_recovering() {
            // Any node may have the only other copy of a write that this disk has lost.
            let must_wait = missing.iter().any(|node| members.state(node) != Leaving);
            if must_wait && !self.saved.lock().is_complete {
                return Ok(());
            }
            self.save(|saved| saved.is_complete = true)?;
            *self.progress.lock() = Progress::Recovered;
        }

        let others = topology.others(&self.me);
        let is_left_out = |node: &&NodeId| {
            missing.contains(node)
                || partial.contains(node)
                || self.links.progress(node) == Progress::Recovering
        };
        if others.iter().filter(is_left_out).count() > 1 {
            return Ok(());
        }
        *self.progress.lock() = synced;
        if members.state(&self.me) == Joining {
            return self.learn(&members.clone().with(&self.me, Up));
        }
        // All nodes have the same view here, so nodes that leave at the same time know of each other.
        let can_go = |node: &&NodeId| {
            members.state(node) == Leaving
                && members.can_spare(node)
                && others.iter().all(|other| other == *node || self.links.progress(other) == synced)
        };
        let gone = others.iter().filter(can_go);
        self.learn(&gone.fold(members.clone(), |members, node| members.with(node, Gone)))
    }
}
