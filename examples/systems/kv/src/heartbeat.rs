//! Each node asks each other one for a sign of life, on the connection that commands use. The answers show
//! which links work, spread changes of the members, and let the nodes compare their clocks.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::links::INTERVAL;
use crate::message::{Response, Task};
use crate::node::Node;
use crate::topology::NodeId;

impl Node {
    /// Runs one task for each other member, so that a slow one delays no other.
    pub(crate) async fn watch_members(self: Arc<Self>) {
        let (mut tasks, mut was_wrong) = (HashMap::new(), false);
        loop {
            let others = self.topology().others(&self.me);
            for (gone, _) in tasks.extract_if(|node, _| !others.contains(node)) {
                self.hints.lock().forget(&gone);
                self.peers.cancel_bulk(&gone);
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

    /// Asks a node for a sign of life, and records the result.
    pub(crate) async fn heartbeat(&self, other: &NodeId) {
        let asked = Instant::now();
        let ask = |known: Arc<_>| async move { self.ask(&known, other, Task::Heartbeat).await };
        let answer = if let Ok(Response::Heartbeat(answer)) = self.with_topology(ask).await {
            Some(answer)
        } else {
            self.peers.cancel_bulk(other);
            None
        };
        if self.links.record(other, asked, answer) {
            tracing::info!(node = other, answers = answer.is_some(), "a link has changed");
        }
    }
}
