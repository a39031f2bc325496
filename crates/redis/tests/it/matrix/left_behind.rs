//! A name moves to a new primary, but the old server stays up and answers with errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use voussoir_redis::{Redis, SharedLock};

use super::clients::KINDS;
use super::{Cell, Traffic};
use crate::deployment::{self, finish_replication, replica_of};
use crate::proxy::{self, Proxy};
use crate::server::Server;
use crate::{options, patient, try_connect};

/// Twice the time after which errors must have led to a new connection.
const DEADLINE: Duration = Duration::from_mins(1);

/// What the old server answers. The last three stand for errors that the crate does not know.
const ANSWERS: [&str; 8] = [
    "READONLY a replica",
    "CLUSTERDOWN no slots",
    "LOADING a snapshot",
    "MASTERDOWN no primary",
    "NOREPLICAS too few",
    "NOAUTH logged out",
    "ERR script failed in line 1: -READONLY a replica",
    "RETIRED ask elsewhere",
];

#[ignore = "waits for connections to be replaced; `.ci/run` runs it"]
#[tokio::test]
async fn each_type_leaves_an_old_server_that_answers_with_errors() {
    // Start all servers before any client, because starting them blocks the runtime.
    let mut scenes = Vec::new();
    for answer in ANSWERS {
        let Some(old) = deployment::server(&[]) else { return };
        let new = replica_of(&old, &[]);
        scenes.push(stuck_types(old, new, answer));
    }

    let stuck = join_all(scenes).await.concat();
    assert!(stuck.is_empty(), "{stuck:#?}");
}

/// Moves the name, and returns the types that do not recover.
async fn stuck_types(old: Server, new: Server, answer: &'static str) -> Vec<String> {
    let has_moved = Arc::new(AtomicBool::new(false));
    let is_refused = Arc::clone(&has_moved);
    let name = refusing(&old, answer, move |_| is_refused.load(Ordering::SeqCst)).await;

    // Leave out the types with a running lease, which expires before they reconnect.
    let mut cells = Vec::new();
    for kind in KINDS.iter().filter(|kind| !matches!(kind.name, "held lock" | "running ids")) {
        cells.push(Cell::start(kind, Traffic::Busy, connect(&name).await).await);
    }

    let promote = move || {
        finish_replication(&old, &new);
        new.run("REPLICAOF NO ONE");
        has_moved.store(true, Ordering::SeqCst);
        old.run("CLIENT UNPAUSE");
        (old, new)
    };
    let (_old, new) = spawn_blocking(promote).await.unwrap();
    name.set_target(new.port());

    let recoveries = cells.iter().map(async |cell| {
        let result = recover(cell, connect(&name).await).await;
        result.err().map(|error| format!("{answer} | {}: {error}", cell.kind.name))
    });
    join_all(recoveries).await.into_iter().flatten().collect()
}

/// Makes calls until one succeeds, and then checks that nothing was lost or ran twice.
async fn recover(cell: &Cell, auditor: Redis) -> Result<(), String> {
    let start = Instant::now();
    for number in 0.. {
        match cell.client.call(number).await {
            Ok(()) => break,
            Err(error) if start.elapsed() > DEADLINE => return Err(error),
            Err(_) => sleep(Duration::from_millis(500)).await,
        }
    }
    cell.client.audit(auditor).await
}

/// Locks keep failing on a connection that always has healthy rate limit checks in flight.
#[ignore = "waits for connections to be replaced; `.ci/run` runs it"]
#[tokio::test]
async fn trying_a_new_connection_disturbs_no_healthy_call() {
    tokio::join!(check_beside_failing_locks(true), check_beside_failing_locks(false));
}

async fn check_beside_failing_locks(accepts_connections: bool) {
    let Some(server) = Server::start(&[]) else { return };
    let is_for_lock = |words: &[Vec<u8>]| words.iter().any(|word| word.starts_with(b"lock:"));
    let name = refusing(&server, "ERR no locks", is_for_lock).await;
    name.set_latency(Duration::from_millis(40));
    let redis = connect(&name).await;

    let mut admin = server.connection();
    let mut has_rejected = || {
        let info: redis::InfoDict = redis::cmd("INFO").arg("stats").query(&mut admin).unwrap();
        info.get("rejected_connections") > Some(0)
    };
    if !accepts_connections {
        server.run("CONFIG SET maxclients 1");
    }

    let limiter = options("10000/365day").build(&redis).unwrap();
    let checks = (0..8).map(async |client| {
        sleep(Duration::from_millis(5) * client).await;
        for remaining in (1..10_000).rev() {
            assert_eq!(limiter.check(&client.to_string()).await.remaining(), remaining);
        }
    });
    let locks = async {
        let start = Instant::now();
        while redis.stats().connections == 1 && !has_rejected() {
            assert!(start.elapsed() < DEADLINE, "no new connection was tried");
            SharedLock::new(&redis).try_run("job", async |_| ()).await.unwrap_err();
        }
        sleep(Duration::from_secs(1)).await;
    };

    tokio::select! {
        _ = join_all(checks) => unreachable!("the checks outlast the locks"),
        () = locks => assert_eq!(redis.stats().outages, 0),
    }
}

/// Returns a proxy to `server`, through which the scripts that `is_refused` selects get `answer`.
async fn refusing(
    server: &Server,
    answer: &'static str,
    is_refused: impl Fn(&[Vec<u8>]) -> bool + Clone + Send + 'static,
) -> Proxy {
    let url = proxy::rewriting(server, move |words| {
        if words[0].starts_with(b"EVAL") && is_refused(words) {
            *words = ["EVAL", "return {err = ARGV[1]}", "0", answer].map(Vec::from).into();
        }
    });
    Proxy::start(url.rsplit(':').next().unwrap().parse().unwrap(), Duration::ZERO).await
}

async fn connect(name: &Proxy) -> Redis {
    patient(try_connect(&name.url()).await.unwrap())
}
