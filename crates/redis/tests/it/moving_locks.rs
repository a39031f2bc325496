//! Locks that end while a cluster moves their slot. The servers may evict, so a lock counts as held
//! for as long as its ledger says so.

use std::time::Duration;

use futures_util::poll;
use tokio::time::sleep;
use voussoir_redis::SharedLock;

use crate::deployment::{cluster, cluster_url, words};
use crate::server::Server;
use crate::{eventually, patient, try_connect};

const HOUR: Duration = Duration::from_hours(1);
const LOCK: &str = "lock:{3}:invoices";

struct Cluster {
    nodes: Vec<Server>,
    locks: SharedLock,
}

/// A migration in which the lock has moved, but its ledger has not.
struct Migration<'a> {
    from: &'a Server,
    to: &'a Server,
    slot: u16,
}

impl Cluster {
    async fn start() -> Option<Self> {
        let nodes = cluster(2, 0, || words("--maxmemory 100mb --maxmemory-policy volatile-lru"))?;
        let redis = patient(try_connect(&cluster_url(&nodes)).await.unwrap());
        let locks = SharedLock::new(&redis.with_timeout(Duration::from_secs(2)));
        Some(Self { nodes, locks: locks.ttl(HOUR).unwrap() })
    }

    fn has_lock(&self) -> bool {
        self.nodes.iter().any(|node| !node.query::<Vec<String>>("KEYS *:invoices").is_empty())
    }

    fn move_the_lock(&self) -> Migration<'_> {
        let from = self.nodes.iter().position(|node| node.query::<u32>("DBSIZE") > 0).unwrap();
        let [from, to] = [&self.nodes[from], &self.nodes[1 - from]];
        let slot = from.query(&format!("CLUSTER KEYSLOT {LOCK}"));

        to.run(&format!("CLUSTER SETSLOT {slot} IMPORTING {}", id(from)));
        from.run(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", id(to)));
        from.run(&format!("MIGRATE 127.0.0.1 {} {LOCK} 0 5000", to.port()));
        Migration { from, to, slot }
    }

    async fn wait_until_free(&self) {
        let attempt = async || self.locks.try_run("invoices", async |_| ()).await;
        eventually("the lock is free", async || attempt().await.unwrap().is_some()).await;
    }
}

impl Migration<'_> {
    fn finish(&self) {
        let Self { from, to, slot } = self;
        let keys: Vec<String> = from.query(&format!("CLUSTER GETKEYSINSLOT {slot} 100"));
        let mut migrate = redis::cmd("MIGRATE");
        migrate.arg(("127.0.0.1", to.port(), "", 0, 5_000, "KEYS", keys));
        migrate.exec(&mut from.connection()).unwrap();

        for node in [to, from] {
            node.run(&format!("CLUSTER SETSLOT {slot} NODE {}", id(to)));
        }
    }
}

fn id(node: &Server) -> String {
    node.query("CLUSTER MYID")
}

#[tokio::test]
async fn a_lock_that_is_released_during_a_move_is_free_afterward() {
    let Some(cluster) = Cluster::start().await else { return };
    let migration = cluster.locks.run("invoices", async |_| cluster.move_the_lock()).await.unwrap();

    sleep(Duration::from_millis(600)).await;
    migration.finish();
    cluster.wait_until_free().await;
}

#[tokio::test]
async fn a_repeated_release_counts_min_hold_from_the_end_of_the_work() {
    let Some(cluster) = Cluster::start().await else { return };
    let jobs = cluster.locks.clone().min_hold(HOUR).unwrap();
    let migration = jobs.run("invoices", async |_| cluster.move_the_lock()).await.unwrap();

    let expiry = |command: &str, arguments: &[&str]| -> u64 {
        let mut pipe = redis::pipe();
        pipe.cmd("ASKING").ignore().cmd(command).arg(arguments);
        pipe.query::<(u64,)>(&mut migration.to.connection()).unwrap().0
    };
    let first = expiry("PEXPIRETIME", &[LOCK]);
    sleep(Duration::from_secs(3)).await;
    migration.finish();

    let in_ledger = || expiry("ZSCORE", &["lock:{3} ledger", LOCK]);
    eventually("the ledger has the release", async || in_ledger() < first + 60_000).await;
    for last in [in_ledger(), expiry("PEXPIRETIME", &[LOCK])] {
        assert!(last.abs_diff(first) < 2_000, "{first} has become {last}");
    }
}

#[tokio::test]
async fn a_lock_whose_caller_leaves_before_the_reply_is_free_after_a_move() {
    let Some(cluster) = Cluster::start().await else { return };
    cluster.wait_until_free().await;

    let mut attempt = Box::pin(cluster.locks.run("invoices", async |_| ()));
    assert!(poll!(&mut attempt).is_pending());
    eventually("Redis has granted the lock", async || cluster.has_lock()).await;
    let migration = cluster.move_the_lock();
    drop(attempt);

    // Outlast the timeout, for which a single call waits for its slot.
    sleep(Duration::from_secs(3)).await;
    migration.finish();
    cluster.wait_until_free().await;
}
