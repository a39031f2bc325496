//! `--restore`: loads the backups of one cluster into a new one, which may have other addresses and
//! another size.
//!
//! Records merge as they do between replicas, so each key gets the newest version that any backup
//! has.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use common::Error;
use futures_util::future::try_join_all;
use tokio::time::sleep;

use super::{Admin, call, print_loss, status};
use crate::db::{Disk, Metadata, PAGE, START_EMPTY};
use crate::error::UNEXPECTED;
use crate::failure_detector::INTERVAL;
use crate::message::{Request, Response, Status, Task};
use crate::record::Records;
use crate::time::rounded;
use crate::topology::MemberState::Joining;
use crate::topology::{Members, NodeId, REPLICAS, Topology};

const READY_TIMEOUT: Duration = Duration::from_secs(15);

/// A backup, or the data directory of a stopped node.
struct Source {
    disk: Disk,
    metadata: Metadata,
    /// The error from verifying the records, or `None` if they are intact.
    damage: Option<String>,
}

impl Admin {
    /// Loads backups into the cluster, and prints which data may be missing from the backups. With
    /// `force`, the risks that would otherwise stop the restore only cause warnings.
    pub(crate) async fn restore(&self, directories: &[PathBuf], force: bool) -> Result<(), Error> {
        let sources = self.open_sources(directories)?;
        let target = Topology::new(self.greeting.members.clone())?;

        let mut risks = self.report_loss(&sources)?;
        risks.extend(sources.iter().filter_map(|it| it.damage.clone()));
        if !self.is_empty(&target).await? {
            risks.push(
                "the cluster is not empty, so keys that were deleted from it can come back".into(),
            );
        }

        if !force && !risks.is_empty() {
            return Err(format!(
                "nothing was restored: {}; to accept that, add --force",
                risks.join("; ")
            )
            .into());
        }

        for risk in risks {
            println!("warning: {risk}");
        }

        let mut count = 0;
        for source in &sources {
            count += self.load(source, &target).await.map_err(|error| {
                format!(
                    "the restore is incomplete: {error}; keep clients away, and repeat it with \
                     --force"
                )
            })?;
        }
        println!("restored {count} records into the cluster {}", self.cluster.id);
        Ok(())
    }

    fn open_sources(&self, directories: &[PathBuf]) -> Result<Vec<Source>, Error> {
        let mut sources: Vec<Source> = Vec::new();
        for directory in directories {
            let name = directory.display();
            // Check for files first, because `Disk::open` would create a new database in an empty
            // or missing directory.
            let has_files = directory.read_dir().is_ok_and(|mut files| files.next().is_some());
            let opened = has_files.then(|| Disk::open(directory)).transpose()?;
            let Some((disk, Some(metadata))) = opened else {
                return Err(format!("{name} is not a backup").into());
            };

            let id = metadata.cluster.id;
            if id == self.cluster.id {
                return Err(format!(
                    "{name} is from this cluster, where it could bring deleted keys back. Restore \
                     it into a new cluster. To repair a single node, {START_EMPTY}"
                )
                .into());
            }

            if let Some(first) =
                sources.first().map(|it| it.metadata.cluster.id).filter(|it| *it != id)
            {
                return Err(format!(
                    "{name} is from the cluster {id}, but the others are from {first}"
                )
                .into());
            }

            let damage = disk.verify().err().map(|error| error.to_string());
            sources.push(Source { disk, metadata, damage });
        }
        Ok(sources)
    }

    /// Prints which data may be missing from the backups. Returns the risks that the operator must
    /// accept with `--force`.
    fn report_loss(&self, sources: &[Source]) -> Result<Vec<String>, Error> {
        let all = || sources.iter().map(|source| &source.metadata);
        let mut risks = Vec::new();

        let oldest = all().map(|metadata| metadata.ran).min().unwrap_or_default();
        let age = rounded(Duration::from_millis(self.greeting.time.saturating_sub(oldest)));
        println!(
            "The oldest backup is {age} old. Later writes can be lost, and keys that were deleted \
             since then can come back."
        );

        let mut members = Members::default();
        for metadata in all() {
            members.merge(&metadata.members);
        }
        if all().any(|metadata| metadata.members != members) {
            risks.push(
                "the members changed between the backups, so keys that moved can be missing".into(),
            );
        }

        // A node's backup counts as missing if it is damaged, or if the node had not finished
        // recovering its data.
        let has_backup = |node: &NodeId| {
            sources.iter().any(|Source { metadata, damage, .. }| {
                let is_filled = metadata.is_complete || metadata.backup_grace.is_some();
                metadata.node == *node && is_filled && damage.is_none()
            })
        };
        let full = members.present().filter(|member| member.state != Joining);
        let missing: Vec<_> = full.map(|it| it.node.clone()).filter(|it| !has_backup(it)).collect();

        let topology = Topology::new(members)?;
        if !missing.is_empty() {
            print_loss(&topology, &missing);
        }
        if topology.percentage_on(&missing, REPLICAS.into()) > 0.0 {
            risks.push("some keys are in none of the backups".into());
        }
        Ok(risks)
    }

    /// Returns whether the cluster has no records at all. Fails if a node does not become healthy
    /// in time.
    async fn is_empty(&self, target: &Topology) -> Result<bool, Error> {
        let mut is_empty = true;
        for node in &target.nodes {
            self.wait_until_healthy(node).await?;

            let task = Task::Range { with: None, range: 0..=u64::MAX, after: None };
            let page = call(&self.peers, node, Request::Replica(None, task)).await?;
            let Response::Range(records, _) = page else { return Err(UNEXPECTED.into()) };
            is_empty &= records.is_empty();
        }
        Ok(is_empty)
    }

    /// Waits up to [`READY_TIMEOUT`] for a node to be healthy, because the nodes of a new cluster
    /// do not all become ready at the same moment.
    async fn wait_until_healthy(&self, node: &NodeId) -> Result<(), Error> {
        let start = Instant::now();
        loop {
            let problem = match status(&self.peers, node).await {
                Ok(Status { problem: None, .. }) => return Ok(()),
                Ok(Status { problem: Some(problem), .. }) => problem,
                Err(error) => error.to_string(),
            };

            if start.elapsed() > READY_TIMEOUT {
                return Err(format!("{node} is not ready: {problem}").into());
            }
            sleep(INTERVAL).await;
        }
    }

    /// Sends each record to all its replicas, and returns the number of records.
    async fn load(&self, source: &Source, target: &Topology) -> Result<usize, Error> {
        let mut after = None;
        let mut count = 0;
        let mut refused = 0;

        loop {
            let (records, last) = match source.disk.range(&(0..=u64::MAX), after.as_deref(), PAGE) {
                // Skip the rest of a damaged source. With `--force`, the operator has accepted that
                // its records may be lost.
                Err(_) if source.damage.is_some() => break,
                page => page?,
            };
            let sent = target.nodes.iter().map(|node| self.send(&records, target, node));
            refused += try_join_all(sent).await?.iter().sum::<usize>();
            count += records.len();

            let Some(last) = last else { break };
            after = Some(last);
        }

        if refused > 0 {
            return Err(
                format!("{refused} copies have a time in the future (check the clocks)").into()
            );
        }
        Ok(count)
    }

    /// Sends `node` the records for which it is a replica. Returns how many records the node
    /// rejected.
    async fn send(
        &self,
        records: &Records,
        target: &Topology,
        node: &NodeId,
    ) -> Result<usize, Error> {
        let owned = records.iter().filter(|(key, _)| target.owners(key).contains(node));
        let task = Task::HandOver(owned.cloned().collect());

        match call(&self.peers, node, Request::Replica(Some(target.version), task)).await? {
            Response::Refused(count) => Ok(count),
            Response::Members(_) => Err("the members have changed".into()),
            _ => Err(UNEXPECTED.into()),
        }
    }
}
