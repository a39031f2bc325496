//! How a replica handles requests. A replica executes another node's `Task` only if both have the
//! same version of the membership list.

use std::sync::Arc;

use common::Error;

use crate::db::PAGE;
use crate::error::{Outcome, unavailable};
use crate::message::{Heartbeat, Request, Response, Task};
use crate::node::Node;
use crate::record::{Record, Records};
use crate::time::wall;
use crate::topology::{NodeId, Topology, position};

impl Node {
    /// Handles a request from another node or from an admin command.
    pub(crate) async fn answer(self: Arc<Self>, request: Request) -> Outcome<Response> {
        match request {
            Request::Replica(version, task) => self.serve(version, task).await,
            Request::Write(key, write, levels) => {
                // Box the large futures, so that this function's future stays small for the far
                // more frequent replica tasks.
                Box::pin(self.coordinate(&key, &write, levels)).await.map(Response::Written)
            }
            Request::Members(members) => {
                let learned = Box::pin(self.learn(&members)).await;
                learned.map_err(|error| unavailable(format!("{}: {error}", self.me)))?;
                Ok(Response::Members(self.topology().members.clone()))
            }
            Request::Remove { nodes, force } => {
                Box::pin(self.remove(&nodes, force)).await.map(|()| Response::Done)
            }
            Request::CutOff(nodes) => {
                *self.peers.cut_off.lock() = nodes;
                Ok(Response::Done)
            }
        }
    }

    /// Sends a task to a replica, which can be this node. Fails if `topology` turns out to be
    /// stale.
    pub(crate) async fn ask(
        &self,
        topology: &Topology,
        to: &NodeId,
        task: Task,
    ) -> Outcome<Response> {
        let version = Some(topology.version);
        loop {
            let response = if *to == self.me {
                self.serve(version, task.clone()).await?
            } else {
                self.call(to, Request::Replica(version, task.clone())).await?
            };

            let Response::Members(theirs) = response else { return Ok(response) };

            let own_fault = |error| unavailable(format!("{error} on {}", self.me));
            Box::pin(self.learn(&theirs)).await.map_err(own_fault)?;
            if self.topology().version != topology.version {
                return Err(unavailable("the members have changed"));
            }

            // Our topology has not changed, so the other node is the one that is behind. Send it
            // our members, and try again.
            self.call(to, Request::Members(topology.members.clone())).await?;
        }
    }

    /// Executes a task. If the sender's `version` of the membership list differs from this node's
    /// version, responds with this node's list instead.
    pub(crate) async fn serve(&self, version: Option<u64>, task: Task) -> Outcome<Response> {
        let agrees = |topology: &Topology| version.is_none_or(|theirs| theirs == topology.version);
        let topology = self.topology();
        if agrees(&topology) {
            let response = self.execute(topology, task).await;
            // Check the version again. If the membership changed while a write was on its way to
            // the disk, a new replica may have copied this node's data without that write.
            if agrees(&self.topology()) {
                return response.map_err(|error| unavailable(format!("{}: {error}", self.me)));
            }
        }
        Ok(Response::Members(self.topology().members.clone()))
    }

    async fn execute(&self, topology: Arc<Topology>, task: Task) -> Result<Response, Error> {
        let disk = &self.store.disk;
        if !matches!(task, Task::Heartbeat | Task::Status) {
            disk.health.ensure_usable()?;
        }

        Ok(match task {
            Task::Read { .. } | Task::Keys { .. } | Task::Sweep(..) if self.is_recovering() => {
                return Err("the node is recovering".into());
            }
            Task::Read { key, values: true } => Response::Record(disk.get(&key)?),
            Task::Read { key, .. } => {
                Response::Record(disk.get(&key)?.as_ref().map(Record::header))
            }
            Task::Store(key, record) => match self.merge(vec![(key, record)]).await?.refused {
                0 => Response::Done,
                _ => return Err("the record is from the future".into()),
            },
            Task::HandOver(records) => Response::Refused(self.merge(records).await?.refused),
            Task::Hashes { with, of } => {
                let tree = self.tree(topology, &with).await?;
                let children: Option<_> = of.iter().map(|it| tree.children(*it).copied()).collect();
                Response::Hashes(tree.root(), children.ok_or("unknown tree node")?)
            }
            Task::Range { with, range, after } => {
                let (mut records, last) = disk.range(&range, after.as_deref(), PAGE)?;
                if let Some(with) = with {
                    records.retain(|(key, _)| topology.owners(key).contains(&with));
                }
                Response::Range(records, last)
            }
            Task::Keys { from, limit } => {
                let (records, last) = disk.range(&(from..=u64::MAX), None, limit)?;
                let now = self.time.now();
                let keys = records.into_iter().filter(|(_, record)| record.value(now).is_some());
                let keys = keys.map(|(key, _)| (position(&key), key)).collect();
                Response::Keys(keys, last.and_then(|key| position(&key).checked_add(1)))
            }
            Task::Sweep(round, tombstones) => {
                Response::Tombstones(self.answer_sweep(round, tombstones).await?)
            }
            Task::Forget(records) => {
                self.forget(records).await?;
                Response::Done
            }
            Task::Heartbeat => {
                let progress = *self.progress.lock();
                Response::Heartbeat(Heartbeat { time: wall(), progress, disk: disk.health.state() })
            }
            Task::Status => Response::Status(Box::new(self.status())),
        })
    }

    /// Merges records into the store, and waits until they are on the disk. Refuses records whose
    /// timestamps are so far in the future that no node could overwrite them.
    pub(crate) async fn merge(&self, records: Records) -> Result<Merged, Error> {
        let mut merged = Merged::default();
        let mut last = 0;
        let now = self.time.now();

        for (key, record) in records {
            if self.time.is_future(record.time()) {
                tracing::warn!(?key, "refused a record from the future: use REPAIR on its key");
                self.metrics.future_records.inc();
                merged.refused += 1;
                continue;
            }

            let ((), batch) = self.store.update(&key, now, |ours| ours.0.sync(&record.0))?;
            last = last.max(batch);
            merged.changed += u64::from(batch > 0);
        }

        self.store.durable(last).await?;
        Ok(merged)
    }

    /// Removes the given records unless they have changed in the meantime, and waits until they are
    /// gone from the disk.
    pub(crate) async fn forget(&self, records: Records) -> Result<(), Error> {
        let mut last = 0;
        for (key, record) in records {
            let ((), batch) = self.store.update(&key, self.time.now(), |ours| {
                if ours.version() == record.version() {
                    *ours = Record::default();
                }
            })?;
            last = last.max(batch);
        }

        self.store.durable(last).await
    }
}

/// The result of a merge: how many records changed, and how many were refused because their
/// timestamps are in the future.
#[derive(Default)]
pub(crate) struct Merged {
    pub(crate) changed: u64,
    refused: usize,
}
