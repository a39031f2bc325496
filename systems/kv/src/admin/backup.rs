//! `--backup`: copies the records of a running node into a new data directory.

use std::path::Path;

use common::Error;
use futures_util::future::join_all;

use super::{Admin, call, status};
use crate::db::{Disk, Metadata};
use crate::error::UNEXPECTED;
use crate::message::{Request, Response, Task};
use crate::topology::MemberState::{Leaving, Up};

impl Admin {
    /// Writes a backup that contains everything that the node had when the backup began.
    ///
    /// The node keeps running, so some records can be newer than that. This does no harm, because
    /// keys do not depend on each other.
    pub(crate) async fn backup(&self, directory: &Path, force: bool) -> Result<(), Error> {
        let node = self.node();
        let members = &self.greeting.members;
        if directory.read_dir().is_ok_and(|mut files| files.next().is_some()) {
            return Err(
                format!("cannot write the backup: {} is not empty", directory.display()).into()
            );
        }
        if status(&self.peers, node).await?.recovering
            || !matches!(members.state(node), Up | Leaving)
        {
            return Err(format!(
                "{node} does not have all its keys: it is recovering, joining, or gone"
            )
            .into());
        }

        if !force {
            self.confirm_members().await?;
        }

        let (disk, _) = Disk::open(directory)?;
        let count = self.copy_records(&disk).await?;
        if self.members(node).await? != *members {
            return Err(
                "the members have changed during the backup: delete it and try again".into()
            );
        }

        // Write the metadata last. A node refuses to start from a backup without metadata, so an
        // interrupted backup cannot be mistaken for a complete one.
        disk.save(&Metadata {
            node: node.clone(),
            cluster: self.cluster.clone(),
            members: members.clone(),
            ran: self.greeting.time,
            dropped: self.greeting.time,
            is_complete: false,
            backup_grace: Some(self.greeting.grace),
        })?;
        disk.verify()?;

        let id = self.cluster.id;
        println!("copied {count} records of {node} in the cluster {id} to {}", directory.display());
        Ok(())
    }

    /// Checks with the other nodes that this node's list of members is current. A partitioned node
    /// cannot know by itself that it has missed a membership change.
    async fn confirm_members(&self) -> Result<(), Error> {
        let node = self.node();
        let ours = &self.greeting.members;
        let others = ours.present().map(|member| &member.node).filter(|other| *other != node);
        let answers = join_all(others.map(|other| self.members(other))).await;

        let mut newest = ours.clone();
        for theirs in answers.iter().flatten() {
            newest.merge(theirs);
        }

        if newest != *ours {
            return Err(format!(
                "{node} has missed a membership change; try again when it has caught up"
            )
            .into());
        }

        if answers.iter().all(Result::is_err) {
            return Err(format!(
                "no other node answers, so the data of {node} may be outdated; use --force to copy \
                 it anyway"
            )
            .into());
        }
        Ok(())
    }

    async fn copy_records(&self, disk: &Disk) -> Result<usize, Error> {
        let mut after = None;
        let mut count = 0;

        loop {
            let task = Task::Range { with: None, range: 0..=u64::MAX, after };
            let page = call(&self.peers, self.node(), Request::Replica(None, task)).await?;
            let Response::Range(records, last) = page else { return Err(UNEXPECTED.into()) };

            disk.write(
                self.greeting.time,
                records.iter().map(|(key, record)| (key, None, record)),
            )?;
            count += records.len();

            let Some(last) = last else { return Ok(count) };
            after = Some(last);
        }
    }
}
