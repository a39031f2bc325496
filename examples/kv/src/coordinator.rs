//! Reads and writes of clients: any node coordinates reads, and a replica of the key coordinates writes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::oneshot;
use voussoir::quorum::{
    ConfigError, DvvSet, Hints, HlcTime, Nanos, QueryStep, Quorum, ReadMode, ReadOutcome,
    ReadReply, ReplicaPlan, Stamp, WriteOutcome, WriteReply,
};

use crate::cluster::{NodeId, REPLICAS, position};
use crate::item::{Item, Record};
use crate::message::{Consistency, Failure, Outcome, Request, Response, Write};
use crate::node::{Node, millis};

/// The maximum length of a value.
const MAX_VALUE: usize = 1 << 20;

/// The maximum length of a key. The store adds 8 bytes and allows 65,535.
const MAX_KEY: usize = 65_527;

/// The memory that a hint needs besides its key.
const HINT: usize = 64;

impl Consistency {
    /// Returns the quorum, and the strongest guarantee that it allows.
    ///
    /// # Errors
    ///
    /// Returns an error if a level needs more replicas than there are.
    pub(crate) fn quorum(self) -> Result<(Quorum, ReadMode), ConfigError> {
        let zones = [""; REPLICAS as usize];
        let quorum = Quorum::builder(REPLICAS)
            .read_rule(self.read.read_rule(&zones, "")?)
            .write_rule(self.write.write_rule(&zones, "")?)
            .reads_may_miss_writes()
            .build()?;
        let strong = quorum.reads_see_writes();
        Ok((quorum, if strong { ReadMode::Linearizable } else { ReadMode::RepairAsync }))
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::Invalid(error.to_string())
    }
}

impl Node {
    /// Reads a key from enough replicas and repairs those that are behind.
    ///
    /// # Errors
    ///
    /// Returns an error if too few replicas answer.
    pub(crate) async fn read(
        self: &Arc<Self>,
        key: Bytes,
        consistency: Consistency,
    ) -> Outcome<Option<Record>> {
        let plan = self.plan(&key)?;
        let (quorum, mode) = consistency.quorum()?;
        let mut read = plan.read_op::<DvvSet<Item>>(&quorum, mode)?;
        let (result, outcome) = oneshot::channel();
        let node = Arc::clone(self);
        // A task of its own, because repairs continue after the answer.
        tokio::spawn(async move {
            let send = |replica, repair: Option<&DvvSet<Item>>| {
                let request = match repair {
                    Some(newest) => {
                        node.repairs.fetch_add(1, Ordering::Relaxed);
                        Request::Store(vec![(key.clone(), Record(newest.clone()))])
                    }
                    None => Request::Read { key: key.clone(), values: true },
                };
                node.ask_replica(plan[replica], request)
            };
            // The client may have left.
            let done = |outcome, newest: Option<&_>| drop(result.send((outcome, newest.cloned())));
            read.run(node.cluster.up(&plan), send, done).await;
        });
        match outcome.await {
            Ok((ReadOutcome::Found { .. } | ReadOutcome::Absent, newest)) => Ok(newest.map(Record)),
            Ok((outcome, _)) => Err(unavailable(outcome)),
            Err(_) => Err(unavailable("the node is stopping")),
        }
    }

    /// Writes a key, and returns whether it had a value before. If this node is not one of the replicas, it
    /// asks one of them.
    ///
    /// # Errors
    ///
    /// Returns an error if too few replicas have acknowledged the write.
    pub(crate) async fn write(self: &Arc<Self>, key: Bytes, write: Write) -> Outcome<bool> {
        if write.value.as_ref().is_some_and(|value| value.len() > MAX_VALUE) {
            return Err(Failure::Invalid("value too long: at most 1 MiB".to_owned()));
        }
        let plan = self.plan(&key)?;
        let replicas = &plan.nodes()[..usize::from(plan.replicas())];
        if replicas.contains(&self.cluster.me) {
            return self.coordinate(key, write).await;
        }
        for replica in replicas.iter().filter(|replica| self.cluster.is_up(replica)) {
            let request = Request::Write { key: key.clone(), write: write.clone() };
            match self.peers.call(*replica, request).await {
                Ok(Response::Written(result)) => return result,
                Err(Failure::Unavailable(_)) => {}
                // Do not try another one: the write could happen twice, with other writes in between.
                Err(failure) => return Err(failure),
                Ok(response) => return Err(Failure::Indeterminate(format!("{response:?}"))),
            }
        }
        Err(unavailable("no replica of the key can be reached"))
    }

    /// Coordinates a write as a replica of the key.
    ///
    /// # Errors
    ///
    /// Returns an error if too few replicas have acknowledged the write.
    pub(crate) async fn coordinate(self: &Arc<Self>, key: Bytes, write: Write) -> Outcome<bool> {
        let plan = self.plan(&key)?;
        let (quorum, mode) = write.consistency.quorum()?;
        let known = match mode {
            // Find out what a quorum knows, so that this write is later than all others.
            ReadMode::Linearizable => {
                let mut query = plan.query_op::<DvvSet<Item>>(&quorum)?;
                let send = |replica: u8| {
                    let request = Request::Read { key: key.clone(), values: false };
                    self.ask_replica(plan[replica], request)
                };
                if query.run(self.cluster.up(&plan), send).await != QueryStep::Write {
                    return Err(unavailable("too few replicas answer"));
                }
                query.newest().cloned().map(Record)
            }
            _ => self.store.get(&key).map_err(unavailable)?.map(|record| record.header()),
        };
        let existed = known.as_ref().is_some_and(|known| known.value(millis()).is_some());
        let time = known.as_ref().map_or(HlcTime::ZERO, Record::time);
        let time = self.clock.observe(time).map_err(unavailable)?;
        let stamp = Stamp::new(time, self.store.actor);
        let item = Item::new(stamp, write.expires, write.value.as_deref());
        let seen = known.map(|record| record.0.context().clone()).unwrap_or_default();
        let context = write.context.unwrap_or(seen);

        // Check this before anything changes, so that a write that cannot succeed leaves no trace.
        if !plan.write_op(&quorum, Hints::Off)?.rule().is_met(self.cluster.up(&plan)) {
            return Err(unavailable("too few replicas are up"));
        }
        let (put, record, change) = self
            .store
            .update(&key, |record| {
                // Clients may hold clocks from before the key was deleted and its record removed.
                record.count_from(&voussoir::quorum::Dot::new(stamp.actor, stamp.time.to_bits()));
                record.put(&context, &stamp.actor, item)
            })
            .map_err(unavailable)?;
        put.map_err(|error| Failure::Invalid(error.to_string()))?;
        match self.replicate(key, record, change, plan, &quorum).await? {
            WriteOutcome::Committed { .. } => Ok(existed),
            outcome => Err(Failure::Indeterminate(outcome.to_string())),
        }
    }

    /// Sends a record to all replicas, and keeps hints for those that do not store it.
    async fn replicate(
        self: &Arc<Self>,
        key: Bytes,
        record: Record,
        change: u64,
        plan: ReplicaPlan<NodeId>,
        quorum: &Quorum,
    ) -> Outcome<WriteOutcome> {
        let mut write = plan.write_op(quorum, Hints::Off)?;
        let (result, outcome) = oneshot::channel();
        let node = Arc::clone(self);
        tokio::spawn(async move {
            let send = |replica, _| {
                let to = plan[replica];
                let request = Request::Store(vec![(key.clone(), record.clone())]);
                let node = Arc::clone(&node);
                async move {
                    if to == node.cluster.me {
                        node.store.durable(change).await;
                        return WriteReply::Stored;
                    }
                    match node.peers.call(to, request).await {
                        Ok(Response::Stored) => WriteReply::Stored,
                        Ok(_) | Err(Failure::Unavailable(_)) => WriteReply::Refused,
                        Err(_) => WriteReply::Failed,
                    }
                }
            };
            // The client may have left.
            let done = |outcome| result.send(outcome).unwrap_or(());
            write.run(node.cluster.up(&plan), send, done).await;
            let (now, bytes) = (Nanos::from_millis(millis()), key.len() + HINT);
            for &target in plan.nodes_of(write.missing()) {
                // If there is no room, the nodes find the difference when they compare their data.
                let _ = node.hints.lock().push(now, target, key.clone(), bytes);
            }
        });
        outcome.await.map_err(|_| Failure::Indeterminate("the node is stopping".to_owned()))
    }

    fn ask_replica(
        self: &Arc<Self>,
        to: NodeId,
        request: Request,
    ) -> impl Future<Output = ReadReply<DvvSet<Item>>> + Send + use<> {
        let node = Arc::clone(self);
        async move {
            match node.ask(to, request).await {
                // The repair would spread a record from the future.
                Ok(Response::Record(Some(record))) if node.clock.check(record.time()).is_err() => {
                    ReadReply::Failed
                }
                Ok(Response::Record(record)) => ReadReply::Found(record.map(|record| record.0)),
                Ok(Response::Stored) => ReadReply::Stored,
                Ok(_) | Err(_) => ReadReply::Failed,
            }
        }
    }

    fn plan(&self, key: &[u8]) -> Outcome<ReplicaPlan<NodeId>> {
        if key.len() > MAX_KEY {
            return Err(Failure::Invalid(format!("key too long: at most {MAX_KEY} bytes")));
        }
        self.cluster.topology().plan(position(key)).map_err(unavailable)
    }
}

fn unavailable(error: impl std::fmt::Display) -> Failure {
    Failure::Unavailable(error.to_string())
}
