//! Heartbeats: each node pings every other one, on the connection that commands use. The responses
//! show which links work, spread membership changes, and let the nodes compare their clocks.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::error::UNEXPECTED;
use crate::failure_detector::INTERVAL;
use crate::message::{Response, Task};
use crate::node::Node;
use crate::topology::NodeId;

impl Node {
    /// Keeps one heartbeat task running for each other member, so that a slow member does not delay
    /// the rest. Also logs changes in the health of this node's clock and disk.
    pub(crate) async fn watch_members(self: Arc<Self>) {
        let mut tasks = HashMap::new();
        let mut was_wrong = false;
        let mut last_disk_problem = None;

        loop {
            let others = self.topology().others(&self.me);
            for (gone, _) in tasks.extract_if(|node, _| !others.contains(node)) {
                self.hints.lock().forget(&gone);
                self.peers.forget(&gone);
            }
            self.links.retain(&others);

            for other in others {
                tasks.entry(other.clone()).or_insert_with(|| {
                    AbortOnDropHandle::new(tokio::spawn(Arc::clone(&self).watch(other)))
                });
            }

            let warning = self.time.warning();
            match (std::mem::replace(&mut was_wrong, warning.is_some()), warning) {
                (false, Some(warning)) => tracing::error!("{warning}: coordinating no writes"),
                (true, None) => tracing::info!("the clock agrees with the other nodes again"),
                _ => {}
            }

            let disk_problem = self.store.disk.health.problem();
            if disk_problem != last_disk_problem {
                if let Some(problem) = &disk_problem {
                    tracing::error!("{problem}");
                } else {
                    tracing::info!("the disk works again");
                }
                last_disk_problem = disk_problem;
            }

            sleep(INTERVAL).await;
        }
    }

    async fn watch(self: Arc<Self>, other: NodeId) {
        let heartbeats = async {
            loop {
                self.heartbeat(&other).await;
                sleep(INTERVAL).await;
            }
        };
        tokio::join!(heartbeats, self.hand_over_hints(&other));
    }

    /// Sends a heartbeat to a node, and records the result.
    pub(crate) async fn heartbeat(&self, other: &NodeId) {
        let asked = Instant::now();
        let ask = |known: Arc<_>| async move { self.ask(&known, other, Task::Heartbeat).await };
        let answer = match self.with_topology(ask).await {
            Ok(Response::Heartbeat(heartbeat)) => Ok(heartbeat),
            Ok(_) => Err(UNEXPECTED.to_owned()),
            Err(failure) => Err(failure.reason().to_owned()),
        };
        let has_changed = self.links.record(other, asked, answer);

        if let Some(problem) = self.links.problem(other) {
            self.peers.cancel_bulk(other);
            // Do not log the other node as down while our own disk is unusable. In that state we
            // cannot store a membership change, so the heartbeat may have failed because of us.
            if has_changed && self.store.disk.health.ensure_usable().is_ok() {
                tracing::info!("{other} is down: {problem}");
            }
        } else if has_changed {
            tracing::info!("{other} is up again");
        }
    }
}
