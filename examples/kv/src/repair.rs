//! Keeps the replicas equal: hints for nodes that were down, and comparisons by hash tree. A node that
//! joins, leaves, or has crashed uses the same comparison to get its data.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use voussoir::quorum::{DvvSet, MemberState, MerkleExchange, Nanos, View};

use crate::Error;
use crate::cluster::{NodeId, position};
use crate::item::Record;
use crate::message::{Request, Response};
use crate::node::{Node, millis};
use crate::peers::TIMEOUT;

/// How often a node hands over hints.
const INTERVAL: Duration = Duration::from_secs(1);

/// After how many intervals a node compares itself with the next other node.
const COMPARE: u32 = 5;

/// How often a node looks for records that it no longer needs, within the time that it keeps tombstones.
const SWEEPS: u32 = 1440;

/// The number of hints that are handed over at once. Their values must fit into a message.
const HINTS: usize = 64;

impl Node {
    /// Repairs other nodes and this one, forever.
    pub(crate) async fn maintain(self: Arc<Self>) {
        let mut swept = (Instant::now(), self.cluster.topology().version);
        for round in 1_u32.. {
            sleep(INTERVAL).await;
            self.hand_over_hints().await;
            let others = self.cluster.others();
            let next = others.get((round / COMPARE) as usize % others.len().max(1));
            if let Some(other) = next.filter(|other| self.cluster.is_up(other))
                && round % COMPARE == 0
                && let Err(error) = self.compare(*other).await
            {
                tracing::debug!(%error, node = %other, "cannot compare the data");
            }
            let topology = self.cluster.topology().version;
            if swept.0.elapsed() < self.grace / SWEEPS && swept.1 == topology {
                continue;
            }
            swept = (Instant::now(), topology);
            if let Err(error) = self.sweep().await {
                tracing::warn!(%error, "cannot remove old records");
            }
        }
    }

    /// Sends the newest records to nodes that were down and are back.
    async fn hand_over_hints(self: &Arc<Self>) {
        let targets: Vec<_> = {
            let mut hints = self.hints.lock();
            hints.expire(Nanos::from_millis(millis()));
            hints.targets().copied().filter(|target| self.cluster.is_up(target)).collect()
        };
        for target in targets {
            loop {
                let copy = |(id, key): (u64, &Bytes)| (id, key.clone());
                let pending: Vec<_> =
                    self.hints.lock().pending(&target).take(HINTS).map(copy).collect();
                let Some((last, _)) = pending.last() else { break };
                let records = pending
                    .iter()
                    .filter_map(|(_, key)| Some((key.clone(), self.store.get(key).ok()??)));
                let records = Request::Store(records.collect());
                let Ok(Response::Stored) = self.peers.call(target, records).await else { break };
                self.repairs.fetch_add(pending.len() as u64, Ordering::Relaxed);
                self.hints.lock().acknowledge(&target, *last);
            }
        }
    }

    /// Compares the keys that this node shares with another one, and copies what this node lacks. Also
    /// exchanges what both know about the members.
    ///
    /// # Errors
    ///
    /// Returns an error if the other node does not answer or knows different members.
    pub(crate) async fn compare(self: &Arc<Self>, other: NodeId) -> Result<(), Error> {
        self.exchange_views(other).await?;
        let (topology, tree) = self.store.tree(other).await?;
        let hashes = async |of| {
            let request = Request::Hashes { with: self.cluster.me, topology, of };
            match self.peers.call(other, request).await? {
                Response::Hashes(hashes) => Ok(hashes),
                response => Err(Error::from(format!("no hashes: {response:?}"))),
            }
        };
        let root = hashes(None).await?.first().copied().ok_or("no root")?;
        let mut exchange = MerkleExchange::new(&tree, root);
        loop {
            if let Some(range) = exchange.next_range() {
                self.copy(other, range).await?;
            } else if let Some(node) = exchange.question() {
                let hashes = hashes(Some(node)).await?;
                exchange.on_answer(&tree, node, hashes.as_slice().try_into()?);
            } else {
                return Ok(());
            }
        }
    }

    /// Merges the records of another node in a range of the ring into those of this node.
    async fn copy(&self, from: NodeId, range: RangeInclusive<u64>) -> Result<(), Error> {
        let mut after = None;
        loop {
            let request = Request::Range { with: self.cluster.me, range: range.clone(), after };
            let Response::Range(records, last) = self.peers.call(from, request).await? else {
                return Err("no records".into());
            };
            self.repairs.fetch_add(self.merge(records).await?, Ordering::Relaxed);
            let Some(last) = last else { return Ok(()) };
            after = Some(last);
        }
    }

    /// Tells another node the members, and learns what it knows.
    ///
    /// # Errors
    ///
    /// Returns an error if the other node does not answer.
    pub(crate) async fn exchange_views(&self, other: NodeId) -> Result<(), Error> {
        let view = self.cluster.topology().view.clone();
        let answer = self.peers.call(other, Request::View(view)).await?;
        let Response::View(view) = answer else { return Err("no members".into()) };
        self.learn(&view);
        Ok(())
    }

    async fn compare_with_all(self: &Arc<Self>) {
        for other in self.cluster.others() {
            while let Err(error) = self.compare(other).await {
                tracing::debug!(%error, node = %other, "cannot compare the data yet");
                sleep(Duration::from_millis(100)).await;
                if !self.cluster.is_up(&other) {
                    break;
                }
            }
        }
    }

    /// Gets the data that this node lacks because it has crashed, is new, or has lost its disk. Also completes
    /// a join or leave that a crash has interrupted. `seeds` are nodes of the cluster to join.
    pub(crate) async fn catch_up(self: Arc<Self>, mut seeds: Vec<NodeId>) {
        seeds.retain(|seed| *seed != self.cluster.me);
        if !seeds.is_empty() && self.cluster.myself().is_none() {
            let ask = async || join_all(seeds.iter().map(|seed| self.exchange_views(*seed))).await;
            while ask().await.iter().all(Result::is_err) {
                sleep(Duration::from_millis(100)).await;
            }
            // If the cluster knows this node as a member, the node has lost its disk and is not new.
            if self.cluster.myself().is_none_or(|me| me.state == MemberState::Gone) {
                self.recovering.store(false, Ordering::Relaxed);
                self.announce(millis(), MemberState::Joining).await;
            }
        }
        let Some(me) = self.cluster.myself() else { return };
        if self.recovering.load(Ordering::Relaxed) || me.state == MemberState::Joining {
            self.compare_with_all().await;
            self.recovering.store(false, Ordering::Relaxed);
        }
        match me.state {
            MemberState::Joining => self.announce(me.incarnation, MemberState::Up).await,
            MemberState::Leaving | MemberState::Gone => self.leave().await,
            _ => {}
        }
    }

    /// Leaves the cluster after the other nodes have copied the data, and ends the process.
    pub(crate) async fn leave(self: Arc<Self>) {
        let Some(me) = self.cluster.myself() else { return };
        self.announce(me.incarnation, MemberState::Leaving).await;
        for other in self.cluster.others() {
            let copied = async || {
                let request = Request::CopyFrom(self.cluster.me);
                matches!(self.peers.call(other, request).await, Ok(Response::Stored))
            };
            while self.cluster.is_up(&other) && !copied().await {
                sleep(Duration::from_millis(100)).await;
            }
        }
        self.announce(me.incarnation, MemberState::Gone).await;
        self.store.close();
        std::process::exit(0);
    }

    /// Changes the state of this node, tells all others, and waits until no operation uses the old state.
    async fn announce(&self, incarnation: u64, state: MemberState) {
        let mut view = View::new();
        view.set(self.cluster.me, incarnation, state);
        self.learn(&view);
        for other in self.cluster.others() {
            while self.cluster.is_up(&other) && self.exchange_views(other).await.is_err() {
                sleep(Duration::from_millis(100)).await;
            }
        }
        // An operation asks the replicas at most twice.
        sleep(2 * TIMEOUT).await;
    }

    /// Removes the records of keys that were deleted long ago, and of keys that other nodes store now.
    async fn sweep(self: &Arc<Self>) -> Result<(), Error> {
        self.store.save(false)?;
        let mut after = None;
        loop {
            let (records, last) = self.store.range(&(0..=u64::MAX), after.as_deref(), HINTS)?;
            for (key, record) in records {
                if self.is_obsolete(&record) || self.give_away(&key, &record).await {
                    self.store.update(&key, |ours| {
                        if *ours == record.0 {
                            *ours = DvvSet::new();
                        }
                    })?;
                }
            }
            let Some(last) = last else { return Ok(()) };
            after = Some(last);
        }
    }

    /// Sends a record to all its replicas. Returns `false` if this node is one of them or if one of them
    /// does not answer.
    async fn give_away(&self, key: &Bytes, record: &Record) -> bool {
        let owners = self.cluster.topology().owners(position(key));
        if owners.is_empty() || owners.contains(&self.cluster.me) {
            return false;
        }
        for owner in owners {
            let request = Request::Store(vec![(key.clone(), record.clone())]);
            if !matches!(self.peers.call(owner, request).await, Ok(Response::Stored)) {
                return false;
            }
        }
        true
    }
}
