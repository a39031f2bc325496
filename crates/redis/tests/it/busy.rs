//! A process whose runtime is busy must not mistake its own delays for a Redis outage. It must
//! still notice when too many rate limit checks are queued.

use std::time::{Duration, Instant};

use tokio::task::{JoinSet, yield_now};
use voussoir_redis::{Redis, SharedLock, WhenDown};

use crate::server::Server;
use crate::{options, skip_first_wait, snowflake};

#[tokio::test]
async fn shared_limits_locks_and_worker_ids_keep_working_while_the_runtime_is_busy() {
    let Some(server) = Server::start(&[]) else { return };
    skip_first_wait(&server, "workers");
    let redis = Redis::connect(&server.url()).await.unwrap();
    let ttl = Duration::from_secs(2);
    let limiter = options("1000/365day").build(&redis).unwrap();
    let lock = SharedLock::new(&redis).ttl(ttl).unwrap();
    let ids = snowflake::start(&redis, 1, ttl).await.unwrap();

    for _ in 0..15 {
        tokio::spawn(async {
            loop {
                // Block the runtime, as a computation would.
                std::thread::sleep(Duration::from_millis(5));
                yield_now().await;
            }
        });
    }

    let work = async move |_| {
        let start = Instant::now();
        for remaining in (0..1000).rev().take_while(|_| start.elapsed() < ttl * 2) {
            assert_eq!(limiter.check("ada").await.remaining(), remaining);
            ids.next().await.unwrap();
        }
    };
    tokio::spawn(async move { lock.run("job", work).await }).await.unwrap().unwrap();
}

/// The runtime stalls for 150 ms at a time, and completes 256 checks between two stalls. The last
/// of the 8,192 checks would therefore wait for 5 s, unless the limiter notices the backlog and
/// decides without Redis (`when_down`).
#[tokio::test]
async fn the_limiter_notices_a_backlog_of_checks_even_while_the_runtime_stalls() {
    let Some(server) = Server::start(&[]) else { return };
    let redis = crate::try_connect(&server.url()).await.unwrap();
    let redis = redis.with_queue_timeout(Duration::from_mins(1));
    let limiter = options("10/day").when_down(WhenDown::Allow).build(&redis).unwrap();
    tokio::spawn(async {
        loop {
            std::thread::sleep(Duration::from_millis(150));
            yield_now().await;
        }
    });

    let mut checks = JoinSet::new();
    for key in 0..8_192 {
        let limiter = limiter.clone();
        checks.spawn(async move { limiter.check(&key.to_string()).await });
    }
    tokio::task::unconstrained(checks.join_all()).await;

    assert!(redis.stats().fallback_decisions > 4_096, "{:?}", redis.stats());
}
