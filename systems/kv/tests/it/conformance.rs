//! Runs the conformance suite against the HTTP routes and all Redis commands of a three-node
//! cluster.

use std::time::{Duration, Instant};

use testing::conformance::{
    self, Client, Dependency, Description, Request, Result, Role, Route, System,
};
use testing::ensure;

/// The memory for the storage engine's block cache, and for the memtables that wait to be flushed.
const CACHES: u64 = (32 + 5 * 16) << 20;

/// The storage quota, which is unlimited because the store has no accounts. A client can keep
/// writing until the free disk space falls to the reserved minimum.
const NO_QUOTA: u64 = u64::MAX;

const READS: &[&str] = &[
    "GET {large}",
    "MGET {large} {large} {text}",
    "GETRANGE {large} 0 -1",
    "VGET {large}",
    "EXISTS {large} {text}",
    "STRLEN {large}",
    "TYPE {text}",
    "TTL {text}",
    "PTTL {text}",
    "EXPIRETIME {text}",
    "PEXPIRETIME {text}",
    "SCAN 0 COUNT 10000 MATCH {text}",
    "DBSIZE",
    "REPAIR {text}",
    "TIME",
    "PING",
    "ECHO {text}",
    "INFO {text}",
    "COMMAND LIST",
    "CLIENT SETNAME {text}",
    "CONFIG GET {text}",
    "CONSISTENCY QUORUM",
    "HELLO 2",
    "SELECT 0",
    "QUIT",
];

const WRITES: &[&str] = &[
    "SET {unique} {text}",
    "SETEX {unique} 60 {text}",
    "PSETEX {unique} 60000 {text}",
    "MSET a{unique} {text} b{unique} {text}",
    "VSET {unique} {text} {context}",
    "DEL {unique}{text}",
    "UNLINK {unique}{text}",
];

#[test]
fn passes_the_suite() {
    conformance::check(&Kv);
}

struct Kv;

impl System for Kv {
    fn describe(&self) -> Description {
        Description::new(env!("CARGO_BIN_EXE_kv"), env!("CARGO_MANIFEST_DIR"), 7500)
            .port("--resp", 7600)
            .readme_ports(7600, 120)
            .peers(3, "--bind")
            .only_cluster()
            .options(&["--node", "{peer}", "--members", "{peers}"])
            .depends_on(Dependency::Peer, "kv_peers_down")
            .caches(CACHES)
            .routes(conformance::monitoring_routes())
            .routes([Route::public("GET /")])
            .routes(READS.iter().map(|command| Route::public(resp(command))))
            .routes(WRITES.iter().map(|command| Route::public(resp(command)).quota(NO_QUOTA)))
    }

    async fn sign_up(&self, client: &mut Client, _: Role) -> Result {
        // The nodes start listening before they have found each other, so wait until each node can
        // reach all replicas.
        let start = Instant::now();
        let mut node = client.clone();
        for _ in 0..3 {
            while let Err(error) = node.ok(resp("CONSISTENCY ALL GET ready")).await {
                ensure!(start.elapsed() < Duration::from_secs(60), "{error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            node = node.on_next_node();
        }

        let context = client.ok(resp("VGET {unique}")).await?.text();
        client.set("context", &context);
        if client.needs("large") {
            client.set("large", "large");
            if client.ok(resp("EXISTS {large}")).await?.text() == "0" {
                client.ok(resp("SET {large} {text:1000000}")).await?;
            }
        }
        Ok(())
    }

    async fn probe(&self, client: &Client) -> Result {
        let key = rand::random::<u64>();
        client.ok(resp(&format!("SET {key} value-{key}"))).await?;
        let value = client.on_next_node().ok(resp(&format!("GET {key}"))).await?;
        ensure!(value.text() == format!("value-{key}"), "the value has become {value}");

        client.ok("GET /").await?;
        Ok(())
    }

    async fn routes(&self, client: &Client) -> Result<Vec<String>> {
        let commands = client.ok(resp("COMMAND LIST")).await?.text().to_uppercase();
        let mut routes = conformance::reported_routes(client).await?;
        routes.extend(commands.lines().map(|name| format!("RESP {name}")));
        Ok(routes)
    }
}

fn resp(command: &str) -> Request {
    Request::resp(&[command]).port("--resp")
}
