//! Rate limits that several gateways share through Redis.

use std::process::Stdio;
use std::time::Duration;

use gateway::{Config, Gateway};
use tokio::process::Command;
use voussoir::redis::Redis;

use crate::reload::config;
use crate::support::{Upstream, console, free_address, get};

#[tokio::test]
async fn gateways_share_their_limits_and_continue_without_redis() {
    if !testing::installed("redis-server") {
        return;
    }

    let address = free_address(40);
    let directory = tempfile::tempdir().unwrap();
    let mut process = Command::new("redis-server")
        .args(["--bind", &address.ip().to_string(), "--port", &address.port().to_string()])
        .current_dir(&directory)
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let url = format!("redis://{address}");
    testing::until("Redis runs", || async { Redis::connect(&url).await.is_ok() }).await;

    let server = Upstream::named("a").await;
    let file = directory.path().join("gateway.toml");
    let write = |options| std::fs::write(&file, config(options, &[&server])).unwrap();
    write("limit.rate = '3/h'");

    let start = async || {
        let redis = Redis::connect(&url).await.unwrap().with_timeout(Duration::from_secs(10));
        Gateway::start(Config { redis: Some(redis), ..Config::load(&file).unwrap() }).await.unwrap()
    };
    let a = start().await;
    let b = start().await;

    let expect = async |path, answers: &[(&Gateway, u16)]| {
        for (index, (gateway, status)) in answers.iter().enumerate() {
            assert_eq!(get(gateway, path).await.status, *status, "{path}, request {index}");
        }
    };
    expect("/", &[(&a, 200), (&b, 200), (&a, 200), (&b, 429)]).await;

    write("limit.rate = '5/h'\nroute = [{ name = 'a:b', path = '/own', limit.rate = '1/h' }, {}]");
    a.reload().and(b.reload()).unwrap();
    expect("/own", &[(&a, 200), (&b, 429)]).await;
    expect("/", &[(&a, 200)]).await;

    process.kill().await.unwrap();
    expect("/", &[(&a, 200), (&a, 429)]).await;
    let metrics = console(&a, "/metrics").await.body;
    for line in ["redis_available 0", "redis_outages_total 1", "redis_fallback_decisions_total 2"] {
        assert!(metrics.lines().any(|it| it == line), "{line} is missing in {metrics}");
    }
}
