//! Clients and a browser that others wrote.

use std::path::Path;
use std::process::Command;

use crate::cluster::{Cluster, run};

#[tokio::test]
async fn ioredis_works() {
    let cluster = Cluster::start().await;
    let addresses = [cluster.address(0).await, cluster.address(3).await];
    service_testing::client("kv.mjs", &[&addresses[0], &addresses[1]]);
}

#[tokio::test]
async fn redis_py_works_in_both_versions_of_the_protocol() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients");
    let python = std::env::var("PYTHON").unwrap_or_else(|_| "python3".to_owned());
    let found = Command::new(&python).args(["-c", "import redis"]).output();
    if !found.is_ok_and(|found| found.status.success()) {
        assert!(std::env::var_os("CI").is_none(), "CI needs examples/clients/requirements.txt");
        eprintln!("skipped: install examples/clients/requirements.txt for {python} first");
        return;
    }
    let cluster = Cluster::start().await;
    let addresses = [cluster.address(0).await, cluster.address(3).await];
    let output = Command::new(python).arg(folder.join("kv.py")).args(addresses).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test]
async fn redis_cli_and_redis_benchmark_work() {
    let cluster = Cluster::start().await;
    let address = cluster.address(2).await;
    let (host, port) = address.split_once(':').unwrap();
    let program = |name: &str, arguments: &[&str]| {
        let output = Command::new(name).args(["-h", host, "-p", port]).args(arguments).output();
        let Ok(output) = output else {
            assert!(std::env::var_os("CI").is_none(), "CI needs {name}");
            eprintln!("skipped: {name} is not installed");
            return None;
        };
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Some(String::from_utf8_lossy(&output.stdout).into_owned())
    };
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
async fn the_page_kills_a_node_and_starts_it_again() {
    let cluster = Cluster::start().await;
    run(&mut cluster.connect(0).await.unwrap(), "SET greeting hello").await.unwrap();
    // Set this to a folder to get pictures of the page.
    let pictures = std::env::var("PICTURES").unwrap_or_default();
    service_testing::client("kv-page.mjs", &[&cluster.program.url("/"), &pictures]);
}

#[tokio::test]
async fn another_site_cannot_press_the_buttons() {
    let cluster = Cluster::start_with(&["--nodes", "3"]).await;
    for (name, value) in [("host", "evil.example.com"), ("origin", "http://evil.example.com")] {
        let request = reqwest::Client::new().post(cluster.program.url("/actions")).json("join");
        assert_eq!(request.header(name, value).send().await.unwrap().status(), 403);
    }
}
