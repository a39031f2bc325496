//! Tests with third-party Redis clients and with a browser.

use testing::{client, program, python};

use crate::cluster::{Cluster, run};

#[tokio::test]
async fn ioredis_works() {
    let cluster = Cluster::start().await;
    let addresses = [cluster.address(0).await, cluster.address(3).await];
    client("kv.mjs", &[&addresses[0], &addresses[1]]);
}

#[tokio::test]
async fn redis_py_works_in_both_versions_of_the_protocol() {
    let cluster = Cluster::start().await;
    let addresses = [cluster.address(0).await, cluster.address(3).await];
    python("kv.py", &["redis"], &[&addresses[0], &addresses[1]]);
}

#[tokio::test]
async fn redis_cli_and_redis_benchmark_work() {
    let cluster = Cluster::start().await;
    let address = cluster.address(2).await;
    let (host, port) = address.split_once(':').unwrap();
    let program =
        |name, arguments: &[&str]| program(name, &[&["-h", host, "-p", port], arguments].concat());

    let Some(answer) = program("redis-cli", &["SET", "a", "1"]) else { return };
    assert_eq!(answer, "OK\n");
    assert_eq!(program("redis-cli", &["-3", "GET", "a"]).unwrap(), "1\n");
    assert_eq!(program("redis-cli", &["--scan"]).unwrap(), "a\n");

    let load = ["-n", "2000", "-r", "1000", "-P", "8", "-t", "ping,set,get", "--csv"];
    if let Some(table) = program("redis-benchmark", &load) {
        assert!(table.contains("\"SET\"") && table.contains("\"GET\""), "{table}");
    }
}

#[tokio::test]
async fn the_web_page_can_kill_and_restart_a_node() {
    let cluster = Cluster::start().await;
    run(&mut cluster.connect(0).await.unwrap(), "SET greeting hello").await.unwrap();
    // Set `PICTURES` to a directory to get screenshots of the page.
    let pictures = std::env::var("PICTURES").unwrap_or_default();
    client("kv-page.mjs", &[&cluster.program.url("/"), &pictures]);
}

#[tokio::test]
async fn the_actions_endpoint_rejects_requests_with_a_foreign_host_or_origin() {
    let cluster = Cluster::start_with(&["--nodes", "3"]).await;
    for (name, value) in [("host", "evil.example.com"), ("origin", "http://evil.example.com")] {
        let request = reqwest::Client::new().post(cluster.program.url("/actions")).json("join");
        assert_eq!(request.header(name, value).send().await.unwrap().status(), 403);
    }
}
