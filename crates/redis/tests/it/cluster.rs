//! Limits in a Redis Cluster.

use std::process::Command;
use std::time::{Duration, Instant};

use redis::cluster::ClusterClient;
use voussoir_redis::{Redis, SharedLock};

use crate::server::Server;

fn nodes() -> Option<Vec<Server>> {
    // The last port must leave room for that of the cluster's own connections, 10,000 higher.
    let options = ["--cluster-enabled", "yes"];
    let servers: Vec<_> = (0..3).map(|_| Server::start(&options)).collect::<Option<_>>()?;
    let addresses = servers.iter().map(|server| server.url().replace("redis://", ""));
    let mut command = Command::new("redis-cli");
    command.args(["--cluster", "create"]).args(addresses).arg("--cluster-yes");
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    Some(servers)
}

/// Sends a command to the node itself and returns its answer as text.
fn ask(server: &Server, command: &[&str]) -> String {
    let mut connection = server.connection();
    redis::cmd(command[0]).arg(&command[1..]).query(&mut connection).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn exactly_the_limit_passes_while_a_slot_moves() {
    let Some(servers) = nodes() else { return };
    let client = ClusterClient::new(servers.iter().map(Server::url)).unwrap();
    let connection = client.get_async_connection().await.unwrap();
    let redis = Redis::new(connection).with_timeout(Duration::from_secs(20));
    let limiter = crate::options("fixed 3000/365day, log 3000/day").build(&redis).unwrap();
    // A cluster ignores empty braces, which would put a lock and its fence on different nodes.
    for key in ["", "}x"] {
        SharedLock::new(&redis).run(key, async |_| ()).await.unwrap();
    }

    let load = tokio::spawn(async move {
        let mut allowed = 0;
        for _ in 0..4_000 {
            let decision = limiter.check("ada").await;
            allowed += u32::from(decision.is_allowed());
        }
        allowed
    });
    let migration = tokio::task::spawn_blocking(move || {
        let slot: u32 = {
            let mut connection = servers[0].connection();
            redis::cmd("CLUSTER")
                .arg("KEYSLOT")
                .arg(sha1_smol::Sha1::from("ada").digest().to_string())
                .query(&mut connection)
                .unwrap()
        };
        let slot = slot.to_string();
        let ids: Vec<_> = servers.iter().map(|server| ask(server, &["CLUSTER", "MYID"])).collect();
        let owns = |server: &Server| -> bool {
            let mut connection = server.connection();
            let mut count = redis::cmd("CLUSTER");
            count.arg("COUNTKEYSINSLOT").arg(&slot).query::<u32>(&mut connection).unwrap() > 0
        };
        let start = Instant::now();
        let mut moved = 0;
        while moved < 3 && start.elapsed() < Duration::from_secs(20) {
            let Some(from) = servers.iter().position(owns) else { continue };
            let to = (from + 1) % servers.len();
            ask(&servers[to], &["CLUSTER", "SETSLOT", &slot, "IMPORTING", &ids[from]]);
            ask(&servers[from], &["CLUSTER", "SETSLOT", &slot, "MIGRATING", &ids[to]]);
            let mut connection = servers[from].connection();
            let mut keys = redis::cmd("CLUSTER");
            keys.arg("GETKEYSINSLOT").arg(&slot).arg(100);
            let keys: Vec<String> = keys.query(&mut connection).unwrap();
            let url = servers[to].url();
            let port = url.rsplit(':').next().unwrap();
            let mut migrate = redis::cmd("MIGRATE");
            migrate.arg("127.0.0.1").arg(port).arg("").arg(0).arg(5000).arg("KEYS").arg(&keys);
            migrate.exec(&mut connection).unwrap();
            for server in [to, from] {
                ask(&servers[server], &["CLUSTER", "SETSLOT", &slot, "NODE", &ids[to]]);
            }
            moved += 1;
            std::thread::sleep(Duration::from_millis(100));
        }
        (moved, servers)
    });
    let (moved, _servers) = migration.await.unwrap();
    let allowed = load.await.unwrap();
    assert!(moved > 0);
    assert_eq!(allowed, 3_000);
}
