//! Keeps the replicas equal: hints for nodes that were down, and comparisons by hash tree.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use common::Error;
use futures_util::{TryStreamExt, stream};
use tokio::time::sleep;
use voussoir::quorum::{Clock, MerkleExchange};

use crate::message::{Response, Task, UNEXPECTED};
use crate::node::Node;
use crate::db::{PAGE, PAGE_BYTES};
use crate::topology::{NodeId, Topology};

/// How often a node looks for hints to hand over.
const HINT_INTERVAL: Duration = Duration::from_secs(1);

/// How often a node compares itself with the next other node.
const COMPARE_INTERVAL: Duration = Duration::from_secs(5);

/// The number of ranges that a node copies at the same time, so that small ones share an `fsync`.
const RANGES: usize = 16;

impl Node {
    /// Sends a node the records that it has missed, whenever it is up.
    pub(crate) async fn hand_over_hints(&self, to: &NodeId) {
        loop {
            sleep(HINT_INTERVAL).await;
            self.hints.lock().expire(Clock::system().now());
            if self.links.is_up(to)
                && let Err(error) = self.send_hints(to).await
            {
                tracing::debug!(%error, node = to, "cannot hand over the hints");
            }
        }
    }

    /// Sends one page at a time, and each key once, however often it was written.
    async fn send_hints(&self, to: &NodeId) -> Result<(), Error> {
        let copy = |(id, key): (u64, &Bytes)| (id, key.clone());
        let hints: Vec<_> =
            self.hints.lock().pending(Clock::system().now(), to).map(copy).collect();
        let (mut seen, mut page, mut bytes) = (HashSet::new(), Vec::new(), 0);
        for (index, (id, key)) in hints.iter().enumerate() {
            if seen.insert(key)
                && let Some(record) = self.store.disk.get(key)?
            {
                bytes += key.len() + record.size();
                page.push((key.clone(), record));
            }
            if bytes >= PAGE_BYTES || page.len() == PAGE || index + 1 == hints.len() {
                let count = page.len() as u64;
                self.ask(&self.topology(), to, Task::HandOver(page)).await?;
                self.metrics.repairs.inc_by(count);
                self.hints.lock().acknowledge(to, *id);
                (page, bytes) = (Vec::new(), 0);
            }
        }
        Ok(())
    }

    /// Compares this node with one other node after the next, forever.
    pub(crate) async fn compare_in_turns(self: Arc<Self>) {
        for round in 0.. {
            sleep(COMPARE_INTERVAL).await;
            let topology = self.topology();
            let others = topology.others(&self.me);
            // A node that is recovering copies the same records already.
            if !self.is_recovering() && !others.is_empty() {
                self.compare(&topology, &others[round % others.len()]).await;
            }
        }
    }

    /// Compares the keys that this node shares with another one, and copies what this node lacks. Returns
    /// whether the comparison was complete.
    pub(crate) async fn compare(&self, topology: &Arc<Topology>, other: &NodeId) -> bool {
        let log = |error: &Error| tracing::debug!(%error, node = other, "cannot compare the data");
        let _turn = self.comparing.lock().await;
        self.links.is_up(other) && self.walk_tree(topology, other).await.inspect_err(log).is_ok()
    }

    async fn walk_tree(&self, topology: &Arc<Topology>, other: &NodeId) -> Result<(), Error> {
        let hashes = |of| async move {
            match self.ask(topology, other, Task::Hashes { with: self.me.clone(), of }).await? {
                Response::Hashes(root, children) => Ok((root, children)),
                _ => Err(Error::from(UNEXPECTED)),
            }
        };
        let (root, _) = hashes(Vec::new()).await?;
        let tree = self.store.tree(Arc::clone(topology), other).await?;
        let mut exchange = MerkleExchange::new(&tree, root);
        while exchange.question().is_some() {
            let questions: Vec<_> = exchange.questions().collect();
            let (_, answers) = hashes(questions.clone()).await?;
            for (node, children) in questions.into_iter().zip(answers) {
                exchange.on_answer(&tree, node, &children);
            }
        }
        let ranges = stream::iter(std::iter::from_fn(|| exchange.next_range().map(Ok)));
        ranges.try_for_each_concurrent(RANGES, |range| self.copy(topology, other, range)).await
    }

    /// Merges the records of another node in a range of the ring into those of this node.
    async fn copy(
        &self,
        topology: &Topology,
        from: &NodeId,
        range: RangeInclusive<u64>,
    ) -> Result<(), Error> {
        let mut after = None;
        loop {
            let task = Task::Range { with: Some(self.me.clone()), range: range.clone(), after };
            let Response::Range(records, last) = self.ask(topology, from, task).await? else {
                return Err(UNEXPECTED.into());
            };
            self.metrics.repairs.inc_by(self.merge(records).await?.changed);
            let Some(last) = last else { return Ok(()) };
            after = Some(last);
        }
    }
}
