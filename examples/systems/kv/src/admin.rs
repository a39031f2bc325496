//! Requests to a running node from outside the cluster: `--backup` and `--remove`.

use std::path::Path;

use common::Error;

use crate::message::{Request, Response, Status, Task, UNEXPECTED};
use crate::peers::Peers;
use crate::db::{Disk, Saved};
use crate::topology::{Members, NodeId};

/// Copies the records of a node into a new data folder.
///
/// The copy has everything that the node had when the backup began. Keys do not depend on each other, so it
/// does no harm that some records are newer.
pub(crate) async fn backup(node: &NodeId, folder: &Path) -> Result<(), Error> {
    if folder.read_dir().is_ok_and(|mut files| files.next().is_some()) {
        return Err(format!("cannot write the backup: {} is not empty", folder.display()).into());
    }
    let peers = Peers::default();
    let (before, status) = (members(&peers, node).await?, status(&peers, node).await?);
    if before.view.state(node).is_none() || status.recovering {
        return Err(format!("{node} is recovering, or has another name in its cluster").into());
    }
    let ((disk, _), mut after, mut count) = (Disk::open(folder)?, None, 0);
    loop {
        let task = Task::Range { with: None, range: 0..=u64::MAX, after };
        let page = call(&peers, node, Request::Replica(None, task)).await?;
        let Response::Range(records, last) = page else { return Err(UNEXPECTED.into()) };
        disk.write(status.time, records.iter().map(|(key, record)| (key, record)))?;
        count += records.len();
        let Some(last) = last else { break };
        after = Some(last);
    }
    if members(&peers, node).await? != before {
        return Err("the members have changed during the backup: delete it and try again".into());
    }
    // Last, so that no node starts with half a backup.
    disk.save(&Saved {
        node: node.clone(),
        members: before,
        ran: status.time,
        is_complete: false,
    })?;
    println!("copied {count} records of {node} to {}", folder.display());
    Ok(())
}

/// Asks `node` to remove a member, and waits until the member has left.
pub(crate) async fn remove(node: &NodeId, member: &NodeId, force: bool) -> Result<(), Error> {
    let peers = Peers::default();
    call(&peers, node, Request::Remove { node: member.clone(), force }).await?;
    println!("{member} is leaving; this continues if you stop waiting");
    while members(&peers, node).await?.present().any(|present| present.node == *member) {
        tokio::time::sleep(crate::links::INTERVAL).await;
    }
    println!("{member} has left");
    Ok(())
}

/// Returns the members that a node knows.
pub(crate) async fn members(peers: &Peers, node: &NodeId) -> Result<Members, Error> {
    match call(peers, node, Request::Members(Members::default())).await? {
        Response::Members(members) => Ok(members),
        _ => Err(UNEXPECTED.into()),
    }
}

/// Returns how a node is.
pub(crate) async fn status(peers: &Peers, node: &NodeId) -> Result<Status, Error> {
    match call(peers, node, Request::Replica(None, Task::Status)).await? {
        Response::Status(status) => Ok(*status),
        _ => Err(UNEXPECTED.into()),
    }
}

/// Sends a request. Its error is meant for people, and not for Redis clients.
pub(crate) async fn call(peers: &Peers, to: &NodeId, request: Request) -> Result<Response, Error> {
    peers.call(to, request).await.map_err(|failure| failure.reason().into())
}
