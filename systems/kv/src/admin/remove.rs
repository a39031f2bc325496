//! `--remove`: takes running or dead nodes out of the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use common::Error;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::{Admin, call, print_loss, status};
use crate::failure_detector::INTERVAL;
use crate::message::{Reasons, Request, Status};
use crate::topology::MemberState::Gone;
use crate::topology::{NodeId, Topology};

/// How long to wait for the other members to learn that a removal has finished.
const MAX_SPREAD: Duration = Duration::from_secs(10);

impl Admin {
    /// Removes members, and waits until they have left. With `force`, the cluster does not wait
    /// until their data has been copied.
    pub(crate) async fn remove(&self, nodes: &[NodeId], force: bool) -> Result<(), Error> {
        let names = nodes.join(", ");
        let topology = Topology::new(self.greeting.members.clone())?;
        let mut status = status(&self.peers, self.node()).await?;
        let mut without_data = self.without_data(&topology, &status).await;

        call(&self.peers, self.node(), Request::Remove { nodes: nodes.to_vec(), force }).await?;
        println!("removing {names}; this continues if you stop waiting");
        if force {
            println!("Make sure that {names} cannot run again.");
            without_data.extend(nodes.iter().cloned());
        }

        // Warn about possible data loss whenever `without_data` grows. Without `--force`, the
        // warning only shows what `--force` would lose, and is printed only if at least two nodes
        // lack their data.
        let mut reported = usize::from(!force);
        let mut shown = Reasons::new();
        loop {
            if without_data.len() > reported {
                reported = without_data.len();
                if !force {
                    println!("The removal may have to wait. With --force, it would go on.");
                }
                print_loss(&topology, &without_data.iter().cloned().collect::<Vec<_>>());
            }

            if are_gone(nodes, &status) {
                break;
            }

            sleep(INTERVAL).await;
            status = super::status(&self.peers, self.node()).await?;
            print_new_waits(&status, &mut shown);
            // Include the nodes that have gone down in the meantime, because a forced removal can
            // proceed without their data, too.
            without_data.extend(status.down.iter().cloned());
        }

        let spread = async {
            while !self.is_known_to_others(nodes, &topology, &status).await {
                sleep(INTERVAL).await;
            }
        };
        if timeout(MAX_SPREAD, spread).await.is_err() {
            println!(
                "Not all members know of the removal yet. They can reject commands until then."
            );
        }

        println!("removed {names}");
        Ok(())
    }

    /// Returns whether all remaining members that can be reached know that `nodes` are gone. A
    /// member that does not know yet still counts them as replicas, and can reject commands because
    /// too few replicas answer.
    async fn is_known_to_others(
        &self,
        nodes: &[NodeId],
        topology: &Topology,
        ours: &Status,
    ) -> bool {
        let remains =
            |node: &&NodeId| ours.view.state(node) != Some(Gone) && !ours.down.contains(node);
        let knows = async |node: &NodeId| {
            status(&self.peers, node).await.ok().is_none_or(|theirs| are_gone(nodes, &theirs))
        };
        join_all(topology.nodes.iter().filter(remains).map(knows)).await.into_iter().all(|it| it)
    }

    /// Returns the members whose data is unavailable: those that are down, that were given up with
    /// `--force`, or that may have lost their disk.
    async fn without_data(&self, topology: &Topology, ours: &Status) -> BTreeSet<NodeId> {
        let lacks_data = async |node: &NodeId| {
            let is_lost = ours.down.contains(node)
                || topology.members.is_abandoned(node)
                || status(&self.peers, node).await.ok().is_none_or(|theirs| theirs.recovering);
            is_lost.then(|| node.clone())
        };
        join_all(topology.nodes.iter().map(lacks_data)).await.into_iter().flatten().collect()
    }
}

fn are_gone(nodes: &[NodeId], status: &Status) -> bool {
    nodes.iter().all(|node| status.view.state(node) == Some(Gone))
}

fn print_new_waits(status: &Status, shown: &mut Reasons) {
    for (node, reason) in &status.waiting_for {
        if shown.insert(node.clone(), reason.clone()).as_ref() != Some(reason) {
            let is_down = status.down.contains(node);
            let advice = if is_down { "; repair it, or remove it with --force" } else { "" };
            println!("waiting for {node}: {reason}{advice}");
        }
    }
}
