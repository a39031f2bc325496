//! Removes the records of keys that were deleted long ago, and of keys that other nodes store now.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use service::Error;
use tokio::time::sleep;
use voussoir::quorum::Nanos;

use crate::item::Records;
use crate::message::{Response, Task};
use crate::node::Node;
use crate::store::PAGE;
use crate::topology::Topology;

/// The number of sweeps within the grace period: one every 10 minutes by default.
const SWEEPS: u32 = 1440;

impl Node {
    /// Sweeps from time to time, and after each change of the members.
    pub(crate) async fn sweep_regularly(self: Arc<Self>, grace: Duration) {
        let mut swept = (Instant::now(), None);
        loop {
            sleep(Duration::from_secs(1)).await;
            let topology = self.topology();
            let is_due = swept.0.elapsed() > grace / SWEEPS || swept.1 != Some(topology.version);
            // A node that was removed may have values whose tombstones are gone.
            if is_due && topology.nodes.contains(&self.me) {
                swept = (Instant::now(), Some(topology.version));
                if let Err(error) = self.sweep(&topology).await {
                    tracing::info!(%error, "cannot remove old records now");
                }
            }
        }
    }

    async fn sweep(&self, topology: &Topology) -> Result<(), Error> {
        self.save(|saved| saved.ran = self.time.now())?;
        let mut after = None;
        loop {
            let (records, last) = self.store.disk.range(&(0..=u64::MAX), after.as_deref(), PAGE)?;
            let (foreign, ours) = records.into_iter().partition(|(key, _)| {
                topology.plan(key).is_ok_and(|plan| !plan.nodes().contains(&self.me))
            });
            self.give_away(topology, foreign).await?;
            self.remove_tombstones(topology, ours).await?;
            let Some(last) = last else { return Ok(()) };
            after = Some(last);
            tokio::task::yield_now().await;
        }
    }

    /// Sends records to their replicas, and removes those that all their replicas have stored.
    async fn give_away(&self, topology: &Topology, mut records: Records) -> Result<(), Error> {
        records.retain(|(_, record)| !self.time.is_future(record.time()));
        for owner in &topology.nodes {
            let owns = |key: &[u8]| topology.owners(key).contains(owner);
            let theirs: Records = records.iter().filter(|(key, _)| owns(key)).cloned().collect();
            if !theirs.is_empty()
                && self.links.is_up(owner)
                && let Response::Refused(0) =
                    self.ask(topology, owner, Task::HandOver(theirs)).await?
            {
                continue;
            }
            records.retain(|(key, _)| !owns(key));
        }
        self.ask(topology, &self.me, Task::Forget(records)).await?;
        Ok(())
    }

    /// Removes a tombstone when no node has had another version of its key for the grace period. No message
    /// and no valid backup can then bring the key back.
    async fn remove_tombstones(&self, topology: &Topology, records: Records) -> Result<(), Error> {
        let (mut collector, millis) = (self.tombstones.clone(), self.time.now());
        let ago = |age| Nanos::from_millis(millis.saturating_sub(age));
        let (now, mut old) = (ago(0), Records::new());
        for (key, record) in records {
            let is_dead = record.dead_since(millis).is_some();
            if is_dead && collector.check(now, ago(self.age(&key, &record)?), &[]).is_ok() {
                old.push((key, record.header()));
            }
        }
        if old.is_empty() {
            return Ok(());
        }
        // Ask all nodes: one that was cut off may still have keys that it no longer owns.
        let (nodes, mut stored) = (&topology.nodes, vec![Nanos::ZERO; old.len()]);
        for node in nodes {
            if self.links.is_up(node)
                && let Response::Ages(ages) =
                    self.ask(topology, node, Task::Ages(old.clone())).await?
            {
                stored = stored.into_iter().zip(ages).map(|(at, age)| at.max(ago(age))).collect();
                collector.on_repaired(node.clone(), now);
            }
        }
        let mut stored = stored.into_iter();
        old.retain(|_| stored.next().is_some_and(|at| collector.check(now, at, nodes).is_ok()));
        if !old.is_empty() {
            // All at once. If one replica keeps a tombstone, the others copy it and wait again.
            let forget = |node| self.ask(topology, node, Task::Forget(old.clone()));
            join_all(nodes.iter().map(forget)).await;
        }
        Ok(())
    }
}
