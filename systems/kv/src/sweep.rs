//! Garbage collection, which removes old tombstones and the records of keys that have moved to
//! other nodes.
//!
//! A tombstone is removed only when every member confirms that it has had no other version of the
//! key for the whole grace period. A backup that is younger than the grace period therefore cannot
//! contain the deleted value, and `bootstrap` rejects older backups.

use std::sync::Arc;
use std::time::{Duration, Instant};

use common::Error;
use futures_util::future::join_all;
use tokio::time::sleep;
use voussoir::quorum::{SweepRound, TombstoneStatus};

use crate::db::PAGE;
use crate::message::{Response, Task};
use crate::node::Node;
use crate::record::{Record, Records};
use crate::topology::Topology;

/// How many times garbage collection runs within one grace period. By default, that is once every
/// 10 minutes.
const SWEEPS: u32 = 1440;

impl Node {
    /// Collects garbage (see `sweep`) periodically, and after each membership change.
    pub(crate) async fn sweep_regularly(self: Arc<Self>) {
        let grace = self.tombstones.grace();
        let mut swept = (Instant::now(), None);

        loop {
            sleep(Duration::from_secs(1)).await;
            let topology = self.topology();

            let is_due = swept.0.elapsed() > grace / SWEEPS || swept.1 != Some(topology.version);
            // A node that has been removed from the cluster must not collect garbage. It could hand
            // over deleted values whose tombstones the other nodes have already removed, which
            // would bring those values back.
            if is_due && topology.nodes.contains(&self.me) {
                swept = (Instant::now(), Some(topology.version));
                if let Err(error) = self.sweep(&topology).await {
                    tracing::info!(%error, "cannot remove old records now");
                }
            }
        }
    }

    async fn sweep(&self, topology: &Topology) -> Result<(), Error> {
        let now = self.time.now();
        // Update `ran`, the timestamp by which `bootstrap` rejects an outdated data directory. Skip
        // this for a restored backup, which must keep its old timestamp until the node has caught
        // up with the cluster.
        if self.metadata.get()?.backup_grace.is_none() {
            self.metadata.update(|metadata| metadata.ran = now).await?;
        }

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

    /// Sends records that this node no longer owns to their current replicas. Removes a record from
    /// this node once all of those replicas have stored it.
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

        if records.is_empty() {
            return Ok(());
        }

        let now = self.time.now();
        self.metadata.update(|metadata| metadata.dropped = now).await?;
        self.ask(topology, &self.me, Task::Forget(records)).await?;
        Ok(())
    }

    /// Removes the tombstones among `records` from all nodes, as soon as nothing can bring their
    /// keys back.
    async fn remove_tombstones(&self, topology: &Topology, records: Records) -> Result<(), Error> {
        let mut old = Records::new();
        for (key, record) in records {
            if record.dead_since(self.time.now()).is_some()
                && let TombstoneStatus::Stored { age, .. } = self.tombstone_status(&key, &record)?
                && age > self.tombstones.grace()
            {
                old.push((key, record.header()));
            }
        }

        // Ask all nodes, not just the replicas, because a node that was partitioned may still have
        // keys that it no longer owns.
        let mut sweep = self.tombstones.sweep(&topology.nodes, old);
        while let Some(round) = sweep.next_round() {
            let task = &Task::Sweep(round, sweep.tombstones().to_vec());
            let up = topology.nodes.iter().filter(|node| self.links.is_up(node));
            let ask = |node| async move { (node, self.ask(topology, node, task.clone()).await) };

            for (node, response) in join_all(up.map(ask)).await {
                if let Ok(Response::Tombstones(statuses)) = response {
                    sweep.on_reply(&node, &statuses);
                }
            }
        }

        for node in sweep.silent() {
            tracing::debug!(node, "keeping tombstones, because a node does not answer");
        }
        Ok(())
    }

    /// Answers one round of tombstone collection, which this node or another one has started.
    /// Returns the local status of each tombstone, and removes the tombstones that the round says
    /// to remove.
    pub(crate) async fn answer_sweep(
        &self,
        round: SweepRound,
        tombstones: Records,
    ) -> Result<Vec<TombstoneStatus>, Error> {
        let mut statuses = Vec::new();
        let mut removed = Records::new();
        for (key, tombstone) in tombstones {
            let status = self.tombstone_status(&key, &tombstone)?;
            statuses.push(status);
            if round.removes(status) {
                removed.push((key, tombstone));
            }
        }

        self.forget(removed).await?;
        Ok(statuses)
    }

    /// Compares a tombstone with this node's stored record for the same key. An expired value
    /// counts as a tombstone from the time when it expired.
    fn tombstone_status(&self, key: &[u8], tombstone: &Record) -> Result<TombstoneStatus, Error> {
        let now = self.time.now();
        let Some((stored, ours)) = self.store.disk.get_dated(key)? else {
            // The key is absent, but this node may have dropped it without a tombstone, for example
            // by handing it over to other nodes. If the node dropped any values within the grace
            // period, one of its restorable backups could still contain the deleted value. In that
            // case, report `Different`, which keeps the tombstone.
            let empty_for = Duration::from_millis(now.saturating_sub(self.metadata.get()?.dropped));
            let is_settled = empty_for > self.tombstones.grace();
            return Ok(if is_settled {
                TombstoneStatus::Absent
            } else {
                TombstoneStatus::Different
            });
        };

        let since = ours.dead_since(now).unwrap_or(now).max(stored);
        let age = Duration::from_millis(now.saturating_sub(since));
        Ok(TombstoneStatus::new(&tombstone.version(), Some((&ours.version(), age))))
    }
}
