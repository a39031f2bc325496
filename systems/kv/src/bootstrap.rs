//! Bootstrapping, or how a node finds its cluster. The node either reads the cluster from its data
//! directory, joins a running cluster, or founds a new one with the other `--members`.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use common::Error;
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::cluster::{Cluster, ClusterId};
use crate::db::{Disk, Metadata, START_EMPTY, Store};
use crate::failure_detector::INTERVAL;
use crate::message::{Progress, Reasons};
use crate::node::Node;
use crate::options::Options;
use crate::peers::{Greeting, greet};
use crate::time::{rounded, wall};
use crate::topology::MemberState::{Gone, Joining, Up};
use crate::topology::{Members, NodeId, REPLICAS};

/// How long a new node looks for the cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Opens the data directory, and creates the node. If the directory is empty and `--members` is
/// given, the node has no cluster until [`Node::found`] returns.
pub(crate) async fn open(me: &NodeId, options: &Options) -> Result<Arc<Node>, Error> {
    tracing::info!("checking the directory {}", options.data.display());
    let (disk, stored) = Disk::open(&options.data)?;
    let keys = disk.verify().map_err(|error| format!("{error}; {START_EMPTY}"))?;
    let store = Store::start(disk, me.clone(), keys)?;

    let is_new = stored.is_none();
    let metadata = match stored {
        Some(metadata) => resume(me, metadata, options)
            .await
            .map_err(|problem| format!("the directory {} {problem}", options.data.display()))?,
        None if options.join.is_empty() => {
            return Node::new(me, store, founders(me, options)?, options.grace);
        }
        None => join(me, options).await?,
    };

    let node = Node::new(me, store, metadata.members.clone(), options.grace)?;
    if is_new && metadata.is_complete {
        // A brand-new member has never acknowledged a write, so it has nothing to recover.
        *node.progress.lock() = Progress::Recovered;
    }
    node.enter(metadata).await?;
    Ok(node)
}

/// Checks that the data from an earlier run or a backup is safe to use. The error says what is
/// wrong with the directory.
async fn resume(me: &NodeId, mut stored: Metadata, options: &Options) -> Result<Metadata, String> {
    const RESTORE: &str = "To load it into a new cluster, use --restore";

    let id = stored.cluster.id;
    if stored.node != *me {
        return Err(format!(
            "belongs to {}; use that address, or {START_EMPTY}. {RESTORE}",
            stored.node
        ));
    }

    if let Some(expected) = options.cluster.filter(|expected| *expected != id) {
        return Err(format!("belongs to the cluster {id}, but --cluster is {expected}"));
    }

    // Reject a directory that is older than the grace period for tombstones, because deleted keys
    // could come back. Take the other nodes' clocks and grace periods into account, so that neither
    // a wrong clock nor a higher `--grace` on this node can make a stale directory pass the check.
    let others = stored.members.present().map(|member| &member.node).filter(|node| *node != me);
    let ask = async |node: &NodeId| greet(node).await.ok().filter(|it| it.check(id, node).is_ok());
    let greetings: Vec<_> = join_all(others.map(ask)).await.into_iter().flatten().collect();
    let graces = greetings.iter().map(|greeting| greeting.grace).chain(stored.backup_grace);
    let grace = graces.fold(options.grace, Duration::min);
    let now = wall().max(median_time(&greetings));

    let age = Duration::from_millis(now.saturating_sub(stored.ran));
    if age >= grace {
        return Err(format!(
            "is {} old, but tombstones are only kept for {} (--grace), so deleted keys could come \
             back; check the clock, or {START_EMPTY}. {RESTORE}",
            rounded(age),
            rounded(grace)
        ));
    }

    if stored.backup_grace.is_some() {
        tracing::warn!(
            "starting from a backup that is {} old. Unless another replica has them, later writes \
             are lost, and keys that were deleted since then come back",
            rounded(age)
        );
        stored.dropped = now;
    }
    Ok(stored)
}

/// Asks the nodes listed in `--join` which cluster they belong to, and returns the metadata for
/// joining it.
async fn join(me: &NodeId, options: &Options) -> Result<Metadata, Error> {
    let start = Instant::now();
    loop {
        let mut greetings = Vec::new();
        let mut problems = Vec::new();
        for (seed, answer) in greet_all(&options.join).await {
            match answer.map(|greeting| (greeting.cluster_id(), greeting)) {
                Err(error) => problems.push(format!("no answer from {seed} ({error})")),
                Ok((None, _)) => problems.push(format!("{seed} has no cluster yet")),
                Ok((Some(id), _)) if options.cluster.is_some_and(|expected| expected != id) => {
                    problems.push(format!("{seed} belongs to another cluster, {id}"));
                }
                Ok((_, greeting)) => greetings.push(greeting),
            }
        }

        if let Some(mut metadata) = adopt(me, &greetings)? {
            // `is_complete` means that the directory has all writes that this node has
            // acknowledged. That is true of a node that is not a member yet. An existing member
            // with an empty directory may have lost its disk, so it has to recover first.
            if metadata.members.state(me) == Gone {
                metadata.members = metadata.members.with(me, Joining);
                metadata.is_complete = true;
            }
            return Ok(metadata);
        }

        if start.elapsed() > JOIN_TIMEOUT {
            return Err(format!("cannot join: {}", problems.join("; ")).into());
        }
        sleep(INTERVAL).await;
    }
}

fn founders(me: &NodeId, options: &Options) -> Result<Members, Error> {
    let members = options.members.iter().fold(Members::default(), |all, node| all.with(node, Up));
    if members.state(me) != Up || members.count(Up) < usize::from(REPLICAS) {
        return Err(format!("expected --join, or --members with {me} and two more nodes").into());
    }
    Ok(members)
}

impl Node {
    /// Waits until the `--members` have a cluster, and enters it. If `expected` is set, only that
    /// cluster is accepted.
    ///
    /// The member whose name sorts first generates the cluster id, but only if no member has a
    /// cluster yet, and all have the same `--members`. Without that condition, the first member
    /// would found a second cluster after losing its disk.
    pub(crate) async fn found(&self, expected: Option<ClusterId>) {
        while self.metadata.get().is_err() {
            match self.try_to_found(expected).await {
                Ok(waits) => self.wait_for(waits),
                Err(error) => self.wait_for([(self.me.clone(), error.to_string())].into()),
            }
            if self.metadata.get().is_err() {
                sleep(INTERVAL).await;
            }
        }
    }

    /// Makes one attempt to enter or found the cluster. Returns the nodes that this node still
    /// waits for, with the reasons.
    async fn try_to_found(&self, expected: Option<ClusterId>) -> Result<Reasons, Error> {
        let topology = self.topology();
        let others = topology.others(&self.me);
        let mut established = Vec::new();
        let mut waits = Reasons::new();

        for (node, answer) in greet_all(&others).await {
            let problem = match answer {
                Err(error) => format!("it cannot be reached ({error})"),
                Ok(greeting) if greeting.node != *node => {
                    format!("that is the address of another node, {}", greeting.node)
                }
                Ok(greeting) => match &greeting.cluster {
                    None if greeting.members == topology.members => continue,
                    None => "it has other --members".to_owned(),
                    Some(cluster)
                        if cluster.founders == topology.nodes
                            && greeting.members.state(&self.me) != Gone
                            && expected.is_none_or(|id| id == cluster.id) =>
                    {
                        established.push(greeting);
                        continue;
                    }
                    Some(Cluster { id, .. }) => format!(
                        "it belongs to the cluster {id}; correct --members, or use --join to enter \
                         that cluster"
                    ),
                },
            };
            waits.insert(node.clone(), problem);
        }

        let first = &topology.nodes[0];
        if let Some(metadata) = adopt(&self.me, &established)? {
            self.enter(metadata).await?;
            waits.clear();
        } else if !waits.is_empty() {
            // Keep waiting. `waits` already holds the reasons.
        } else if let Some(id) = expected {
            return Err(format!("none of the --members belongs to the cluster {id}").into());
        } else if *first == self.me {
            let cluster = Cluster::new(topology.nodes.clone());
            self.enter(initial_metadata(&self.me, cluster, topology.members.clone(), wall()))
                .await?;
        } else {
            waits.insert(first.clone(), "it has not founded the cluster yet".to_owned());
        }
        Ok(waits)
    }

    async fn enter(&self, metadata: Metadata) -> Result<(), Error> {
        let id = metadata.cluster.id;
        self.metadata.init(metadata).await?;
        self.peers.set_cluster(id);
        tracing::info!("the node belongs to the cluster {id}");
        Ok(())
    }
}

/// Returns the metadata with which an empty node enters the cluster that sent these greetings, or
/// `None` if no greeting names a cluster.
fn adopt(me: &NodeId, greetings: &[Greeting]) -> Result<Option<Metadata>, Error> {
    let Some(cluster) = greetings.iter().find_map(|greeting| greeting.cluster.clone()) else {
        return Ok(None);
    };
    if greetings.iter().any(|greeting| greeting.cluster_id() != Some(cluster.id)) {
        let describe = |it: &Greeting| Some(format!("{} is in {}", it.node, it.cluster_id()?));
        let all: BTreeSet<_> = greetings.iter().filter_map(describe).collect();
        let all = Vec::from_iter(all).join(", ");
        return Err(format!(
            "the nodes belong to several clusters ({all}); choose one with --cluster"
        )
        .into());
    }

    let mut members = Members::default();
    for greeting in greetings {
        members.merge(&greeting.members);
    }
    Ok(Some(initial_metadata(me, cluster, members, median_time(greetings))))
}

fn initial_metadata(me: &NodeId, cluster: Cluster, members: Members, now: u64) -> Metadata {
    let node = me.clone();
    Metadata {
        node,
        cluster,
        members,
        ran: now,
        dropped: now,
        is_complete: false,
        backup_grace: None,
    }
}

async fn greet_all(nodes: &[NodeId]) -> impl Iterator<Item = (&NodeId, io::Result<Greeting>)> {
    nodes.iter().zip(join_all(nodes.iter().map(|node| greet(node))).await)
}

/// Returns the median of the times in the greetings, or 0 if there are none.
fn median_time(greetings: &[Greeting]) -> u64 {
    let mut times: Vec<_> = greetings.iter().map(|greeting| greeting.time).collect();
    times.sort_unstable();
    times.get(times.len().saturating_sub(1) / 2).copied().unwrap_or_default()
}
