//! Limits that several connections share.

use std::time::{Duration, Instant};

use voussoir_ratelimit::Limit;
use voussoir_redis::{Redis, SharedLimiter, WhenDown};

use crate::poll_times;
use crate::server::Server;

fn limit(text: &str) -> Limit {
    text.parse().unwrap()
}

/// Connects with a timeout that a busy machine does not reach.
async fn connect(server: &Server) -> Redis {
    Redis::connect(&server.url()).await.unwrap().with_timeout(Duration::from_secs(10))
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_together_allow_exactly_the_limit() {
    let Some(server) = Server::start(&[]) else { return };
    for text in ["500/h", "leaky 500/h burst 500", "fixed 500/day", "sliding 500/day", "log 500/h"]
    {
        let mut tasks = Vec::new();
        for _ in 0..4 {
            let limiter =
                SharedLimiter::builder(connect(&server).await, limit(text)).build().unwrap();
            for _ in 0..4 {
                let limiter = limiter.clone();
                tasks.push(tokio::spawn(async move {
                    let mut allowed = 0;
                    for _ in 0..50 {
                        allowed += u32::from(limiter.check("ada").await.is_allowed());
                    }
                    allowed
                }));
            }
        }
        let mut allowed = 0;
        for task in tasks {
            allowed += task.await.unwrap();
        }
        assert_eq!(allowed, 500, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn processes_with_prepaid_tokens_and_dropped_calls_stay_within_the_limit() {
    let Some(server) = Server::start(&[]) else { return };
    for text in ["1/h burst 1000", "fixed 1000/365day"] {
        let mut tasks = Vec::new();
        for _ in 0..4 {
            let limiter = SharedLimiter::builder(connect(&server).await, limit(text));
            let limiter = limiter.prepaid(4, 20).when_down(WhenDown::Deny).build().unwrap();
            for task in 0..4 {
                let limiter = limiter.clone();
                tasks.push(tokio::spawn(async move {
                    let mut allowed = 0;
                    for request in 0..200 {
                        let cost = [1, 3, 7, 19][(request + task) % 4];
                        let decision = poll_times(request as u32 % 5, limiter.check_n("ada", cost));
                        let is_allowed = decision.await.is_some_and(|it| it.is_allowed());
                        allowed += if is_allowed { cost } else { 0 };
                    }
                    allowed
                }));
            }
        }
        let mut allowed = 0;
        for task in tasks {
            allowed += task.await.unwrap();
        }
        println!("{text}: {allowed}");
        assert!((100..=1000).contains(&allowed), "{text}: {allowed}");
    }
}

#[tokio::test]
async fn a_denied_request_writes_nothing() {
    let Some(server) = Server::start(&[]) else { return };
    let mut control = server.connection();
    let mut changes = || {
        let info: String = redis::cmd("INFO").arg("persistence").query(&mut control).unwrap();
        let line =
            info.lines().find(|line| line.starts_with("rdb_changes_since_last_save")).unwrap();
        line.to_owned()
    };
    for text in ["2/h", "fixed 2/day", "sliding 2/day", "log 2/h"] {
        let new_process =
            async || SharedLimiter::builder(connect(&server).await, limit(text)).build().unwrap();
        assert!(new_process().await.check_n("ada", 2).await.is_allowed());
        let before = changes();
        for _ in 0..3 {
            let denied = new_process().await.check("ada").await;
            assert!(!denied.is_allowed(), "{text}");
        }
        assert_eq!(changes(), before, "{text}");
    }
}

#[tokio::test]
async fn states_expire_when_they_no_longer_matter() {
    let Some(server) = Server::start(&[]) else { return };
    let mut control = server.connection();
    for text in ["1/100ms", "fixed 1/100ms", "sliding 1/100ms", "log 1/100ms"] {
        let limiter = SharedLimiter::builder(connect(&server).await, limit(text)).build().unwrap();
        assert!(limiter.check("ada").await.is_allowed());
    }
    let start = Instant::now();
    while redis::cmd("DBSIZE").query::<u32>(&mut control).unwrap() > 0 {
        assert!(start.elapsed() < Duration::from_secs(10), "keys without an expiry");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_forgotten_script_costs_no_answer() {
    let Some(server) = Server::start(&[]) else { return };
    let mut control = server.connection();
    let limiter = SharedLimiter::builder(connect(&server).await, limit("fixed 1000000/365day"));
    let limiter = limiter.when_down(WhenDown::Deny).build().unwrap();
    for request in 0..2_000 {
        if request % 10 == 0 {
            redis::cmd("SCRIPT").arg("FLUSH").exec(&mut control).unwrap();
        }
        let decision = limiter.check("ada").await;
        assert!(decision.is_allowed());
    }
    assert_eq!(limiter.check("ada").await.remaining(), 1_000_000 - 2_001);
}
