//! The two-level cache of the guide, on two nodes.
#![cfg(unix)]

use std::env;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use program::Names;
use tempfile::TempDir;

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

    async fn node(&self) -> Names {
        let url = format!("unix://{}/socket", self.directory.path().display());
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

/// Returns what `node` answers while the database has `row`.
async fn read(node: &Names, row: &str) -> String {
    node.get(7, async { Ok(row.to_owned()) }).await.unwrap()
}

#[tokio::test]
async fn nodes_share_a_value_until_one_of_them_invalidates_it() {
    let Some(server) = Server::start() else { return };
    let one = server.node().await;
    let other = server.node().await;
    assert_eq!(read(&one, "Ada").await, "Ada");
    assert_eq!(read(&other, "Grace").await, "Ada");

    one.invalidate(7).await.unwrap();
    one.local.flush(PATIENCE).await.unwrap();
    other.local.flush(PATIENCE).await.unwrap();

    // A handler of a multi-threaded server needs a future that is `Send`.
    let name = tokio::spawn(async move { read(&other, "Grace").await });
    assert_eq!(name.await.unwrap(), "Grace");
}

#[tokio::test]
async fn without_redis_reads_work_and_an_invalidation_reports_its_failure() {
    let Some(server) = Server::start() else { return };
    let node = server.node().await;
    drop(server);

    assert_eq!(read(&node, "Ada").await, "Ada");
    assert_eq!(read(&node, "Grace").await, "Ada");
    assert!(node.invalidate(7).await.is_err());
    assert_eq!(read(&node, "Grace").await, "Grace");
}

/// The race that the guide names.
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
fn the_guide_shows_this_program() {
    let (_, program) = include_str!("../examples/two_level_cache.rs").split_once("\n\n").unwrap();
    assert!(include_str!("../src/guide/database.md").contains(&program.replace("pub(crate) ", "")));
}
