//! Tests the guide's two-level cache, mostly with two nodes.
#![cfg(unix)]

use std::env;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use program::Names;
use redis::AsyncTypedCommands;
use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use tempfile::TempDir;
use tokio::runtime::Builder;

#[expect(dead_code, reason = "the tests replace `main`")]
#[path = "../examples/two_level_cache.rs"]
mod program;

const PATIENCE: Duration = Duration::from_secs(30);

struct Server {
    process: Child,
    directory: TempDir,
}

impl Server {
    fn start() -> Option<Self> {
        let directory = TempDir::new().unwrap();
        let mut command = Command::new("redis-server");
        command.args(["--port", "0", "--unixsocket", "socket"]).current_dir(&directory);

        let Ok(process) = command.stdout(Stdio::null()).spawn() else {
            assert!(env::var_os("CI").is_none(), "redis-server is missing");
            test_support::report_skipped_test("redis-server is missing");
            return None;
        };
        Some(Self { process, directory })
    }

    fn url(&self) -> String {
        format!("unix://{}/socket", self.directory.path().display())
    }

    async fn patient_connection(&self) -> ConnectionManager {
        let config = ConnectionManagerConfig::new()
            .set_response_timeout(Some(PATIENCE))
            .set_connection_timeout(Some(PATIENCE));
        let client = redis::Client::open(self.url()).unwrap();
        client.get_connection_manager_with_config(config).await.unwrap()
    }

    async fn node(&self) -> Names {
        let url = self.url();
        let start = Instant::now();
        loop {
            if let Ok(node) = Names::connect(&url).await {
                node.local.flush(PATIENCE).await.unwrap();
                return node;
            }
            assert!(start.elapsed() < PATIENCE, "Redis did not start");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Reads the name of user 7 through `node`. If both cache levels miss, the simulated database query
/// returns `row`.
async fn read(node: &Names, row: &str) -> String {
    node.get(7, async { Ok(row.to_owned()) }).await.unwrap()
}

async fn deliver_removals(from: &Names, to: &Names) {
    from.local.flush(PATIENCE).await.unwrap();
    to.local.flush(PATIENCE).await.unwrap();
}

#[tokio::test]
async fn nodes_share_a_cached_value_until_an_invalidation() {
    let Some(server) = Server::start() else { return };
    let one = server.node().await;
    let other = server.node().await;
    assert_eq!(read(&one, "Ada").await, "Ada");
    assert_eq!(read(&other, "Grace").await, "Ada");

    one.invalidate(7).await.unwrap();
    deliver_removals(&one, &other).await;

    // Read in a spawned task, to check that the future is `Send`, as a multi-threaded server
    // requires.
    let name = tokio::spawn(async move { read(&other, "Grace").await });
    assert_eq!(name.await.unwrap(), "Grace");
}

#[tokio::test]
async fn while_redis_is_down_reads_work_and_invalidations_return_an_error() {
    let Some(server) = Server::start() else { return };
    let node = server.node().await;
    drop(server);

    assert_eq!(read(&node, "Ada").await, "Ada");
    assert_eq!(read(&node, "Grace").await, "Ada");
    assert!(node.invalidate(7).await.is_err());
    assert_eq!(read(&node, "Grace").await, "Grace");
}

#[tokio::test]
async fn a_read_during_an_invalidation_caches_the_old_value_unless_redis_is_cleared_first() {
    for (is_redis_first, expected) in [(true, "Grace"), (false, "Ada")] {
        let Some(server) = Server::start() else { return };
        let mut reader = server.node().await;
        let mut writer = server.node().await;
        reader.shared = server.patient_connection().await;
        writer.shared = server.patient_connection().await;
        read(&reader, "Ada").await;

        // `BLPOP` blocks the later commands on the writer's connection. This delays the writer's
        // `DEL` until the reader has finished its read.
        let delay = async { writer.shared.clone().blpop("read", 0.0).await.unwrap() };
        let invalidate = async {
            if is_redis_first {
                writer.invalidate(7).await.unwrap();
            } else {
                writer.local.remove(&7);
                writer.shared.clone().del("name:7").await.unwrap();
            }
        };
        let read_meanwhile = async {
            deliver_removals(&writer, &reader).await;
            read(&reader, "Grace").await;
            reader.shared.clone().lpush("read", "done").await.unwrap();
        };
        tokio::join!(biased; delay, invalidate, read_meanwhile);

        deliver_removals(&writer, &reader).await;
        assert_eq!(read(&reader, "Grace").await, expected);
    }
}

#[test]
fn an_invalidation_just_before_exit_is_lost_unless_the_process_flushes() {
    // Each runtime stands in for one process. Dropping it ends its tasks, just as exiting would.
    let new_process = || Builder::new_current_thread().enable_all().build().unwrap();

    for (flushes, expected) in [(true, "Grace"), (false, "Ada")] {
        let Some(server) = Server::start() else { return };
        let survivor = new_process();
        let reader = survivor.block_on(server.node());
        survivor.block_on(read(&reader, "Ada"));

        new_process().block_on(async {
            let writer = server.node().await;
            writer.invalidate(7).await.unwrap();
            if flushes {
                writer.local.flush(PATIENCE).await.unwrap();
            }
        });

        survivor.block_on(reader.local.flush(PATIENCE)).unwrap();
        assert_eq!(survivor.block_on(read(&reader, "Grace")), expected);
    }
}

/// The guide warns about this race.
#[tokio::test]
async fn a_query_that_overlaps_a_change_leaves_the_old_value_in_redis() {
    let Some(server) = Server::start() else { return };
    let reader = server.node().await;
    let writer = server.node().await;

    let slow_query = async {
        writer.invalidate(7).await?;
        Ok("Ada".to_owned())
    };
    reader.get(7, slow_query).await.unwrap();
    assert_eq!(read(&writer, "Grace").await, "Ada");
}

#[test]
fn the_guide_quotes_the_two_level_cache_example_exactly() {
    let (_, program) = include_str!("../examples/two_level_cache.rs").split_once("\n\n").unwrap();
    assert!(include_str!("../src/guide/database.md").contains(&program.replace("pub(crate) ", "")));
}
