//! What callers experience while the Redis server is failing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use voussoir_redis::{Redis, SharedLimiter, WhenDown};

use crate::server::Server;

const TIMEOUT: Duration = Duration::from_millis(50);
/// How much longer than its timeout a call may take on a busy machine.
const SLACK: Duration = Duration::from_millis(250);

/// Returns a limiter that allows requests while Redis works, and denies them when it falls back.
fn limiter(redis: &Redis) -> SharedLimiter {
    crate::options("1000000/s").build(redis).unwrap()
}

/// What happened to the checks during one call of `watch`. `shared` counts the checks that Redis
/// answered, and `fallbacks` those that fell back.
#[derive(Debug, Default)]
struct Seen {
    shared: u32,
    fallbacks: u32,
    /// Calls that waited for the whole timeout.
    waited: u32,
    longest: Duration,
    last_fallback: Option<Duration>,
}

async fn watch(limiter: &SharedLimiter, time: Duration) -> Seen {
    let start = Instant::now();
    let mut seen = Seen::default();

    while start.elapsed() < time {
        let begin = Instant::now();
        let decision = limiter.check("ada").await;
        seen.longest = seen.longest.max(begin.elapsed());
        seen.waited += u32::from(begin.elapsed() >= TIMEOUT);
        if decision.is_allowed() {
            seen.shared += 1;
        } else {
            seen.fallbacks += 1;
            seen.last_fallback = Some(start.elapsed());
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }

    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limit_checks_fall_back_within_the_timeout_after_redis_is_killed() {
    let Some(mut server) = Server::start(&[]) else { return };
    let limiter = limiter(&Redis::connect(&server.url()).await.unwrap());
    assert_eq!(watch(&limiter, Duration::from_millis(200)).await.fallbacks, 0);

    server.kill();
    let seen = watch(&limiter, Duration::from_secs(2)).await;
    assert!(seen.shared == 0 && seen.longest < TIMEOUT + SLACK, "{seen:?}");

    server.restart();
    let seen = watch(&limiter, Duration::from_secs(3)).await;
    assert!(seen.last_fallback.is_none_or(|last| last < Duration::from_millis(1500)), "{seen:?}");
}

#[tokio::test]
async fn few_callers_wait_for_a_server_that_hangs() {
    let Some(server) = Server::start(&[]) else { return };
    let limiter = limiter(&Redis::connect(&server.url()).await.unwrap());
    assert!(watch(&limiter, Duration::from_millis(200)).await.shared > 0);

    server.signal("-STOP");
    let seen = watch(&limiter, Duration::from_secs(2)).await;
    server.signal("-CONT");
    assert!(seen.shared <= 1 && seen.longest < TIMEOUT + SLACK, "{seen:?}");
    // Only one call should wait for the timeout. Allow five more, because a busy machine can delay
    // other calls by just as long.
    assert!(seen.waited <= 1 + 5, "{seen:?}");

    let seen = watch(&limiter, Duration::from_secs(3)).await;
    assert!(seen.last_fallback.is_none_or(|last| last < Duration::from_millis(1500)), "{seen:?}");
}

#[tokio::test]
async fn the_when_down_option_decides_a_check_if_redis_returns_an_error() {
    let Some(server) = Server::start(&["--requirepass", "secret"]) else { return };
    assert!(Redis::connect(&server.url()).await.is_err());
    let url = server.url().replace("://", "://:secret@");
    let redis = Redis::connect(&url).await.unwrap().with_timeout(Duration::from_secs(10));
    let mut control = redis::Client::open(url).unwrap().get_connection().unwrap();
    let limiter = limiter(&redis);
    assert!(limiter.check("ada").await.is_allowed());
    let mut set = |option: &str, value: &str| {
        redis::cmd("CONFIG").arg("SET").arg(option).arg(value).exec(&mut control).unwrap();
    };

    set("maxmemory", "1"); // writes fail, because Redis evicts nothing by default
    assert!(!limiter.check("ada").await.is_allowed());
    set("maxmemory", "0");
    assert!(limiter.check("ada").await.is_allowed());

    set("min-replicas-to-write", "1");
    assert!(!limiter.check("ada").await.is_allowed());
    set("min-replicas-to-write", "0");
    assert!(limiter.check("ada").await.is_allowed());

    let mut control = redis::Client::open(server.url().replace("://", "://:secret@")).unwrap();
    let keys: Vec<String> = redis::cmd("KEYS").arg("*").query(&mut control).unwrap();
    assert_eq!(keys.len(), 1);
    redis::cmd("DEL").arg(&keys).exec(&mut control).unwrap();
    redis::cmd("SADD").arg(&keys[0]).arg("of another type").exec(&mut control).unwrap();
    assert!(!limiter.check("ada").await.is_allowed());

    // A key of the wrong type is not an outage, so even repeated errors must not affect other keys.
    for _ in 0..20 {
        assert!(!limiter.check("ada").await.is_allowed());
    }
    assert!(limiter.check("bob").await.is_allowed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_redis_reply_is_never_delivered_to_the_wrong_caller() {
    let Some(server) = Server::start(&[]) else { return };

    // This proxy sends every tenth reply slowly, byte by byte, so that it misses the timeout.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let target = server.url().replace("redis://", "");
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let server = tokio::net::TcpStream::connect(&target).await.unwrap();
            let (mut from_client, mut to_client) = client.into_split();
            let (mut from_server, mut to_server) = server.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
            tokio::spawn(async move {
                let mut buffer = [0; 4096];
                let mut answers = 0;
                while let Ok(length @ 1..) = from_server.read(&mut buffer).await {
                    answers += 1;
                    for byte in buffer[..length].chunks(if answers % 10 == 9 { 1 } else { length })
                    {
                        if to_client.write_all(byte).await.is_err() {
                            return;
                        }
                        let pause = if answers % 10 == 9 { 10 } else { 0 };
                        tokio::time::sleep(Duration::from_millis(pause)).await;
                    }
                }
            });
        }
    });

    let redis = Redis::connect(&url).await.unwrap();
    let late = Arc::new(AtomicBool::new(false));
    let observed = Arc::clone(&late);
    let redis = redis.with_observer(move |_| observed.store(true, Ordering::Relaxed));
    let build =
        |limit, name| SharedLimiter::builder(name, crate::plan("a", limit)).build(&redis).unwrap();

    // The two limiters get very different replies, so we would notice if the replies were swapped.
    let small = build("100/s", "small");
    let large = build("100000/s", "large");
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(3) {
        let (one, other) = tokio::join!(small.check("ada"), large.check("ada"));
        assert_eq!((one.limit(), other.limit()), (100, 100_000));
        assert!(other.remaining() > 1_000 && one.remaining() <= 100, "{one:?} {other:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    assert!(late.load(Ordering::Relaxed));
}

#[tokio::test]
async fn canceling_a_rate_limit_check_leaves_the_redis_connection_usable() {
    let Some(server) = Server::start(&[]) else { return };
    let redis = Redis::connect(&server.url()).await.unwrap().with_timeout(Duration::from_secs(10));
    let limiter = limiter(&redis);

    for polls in 0..200 {
        let call = limiter.check("ada");
        tokio::pin!(call);
        for _ in 0..polls % 7 {
            if futures_util::poll!(&mut call).is_ready() {
                break;
            }
            tokio::task::yield_now().await;
        }
    }

    for _ in 0..100 {
        assert!(limiter.check("ada").await.is_allowed());
    }
}

async fn wait_until_shared(limiter: &SharedLimiter) {
    let start = Instant::now();
    while !limiter.check("ada").await.is_allowed() {
        assert!(start.elapsed() < Duration::from_secs(20), "the old connection is still in use");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_under_load_causes_few_new_connections() {
    let Some(server) = Server::start(&[]) else { return };
    let limiter = limiter(&Redis::connect(&server.url()).await.unwrap());

    server.signal("-STOP");
    // These checks all run concurrently, so each of them notices the outage.
    let checks = (0..500).map(async |key: u32| limiter.check(&key.to_string()).await.is_allowed());
    let allowed = futures_util::future::join_all(checks).await;
    assert!(!allowed.contains(&true));

    server.signal("-CONT");
    wait_until_shared(&limiter).await;

    let stats = redis::cmd("INFO").arg("stats").query(&mut server.connection());
    let stats: redis::InfoDict = stats.unwrap();
    let connections: u32 = stats.get("total_connections_received").unwrap();
    assert!(connections < 20, "{connections} connections");
}

#[tokio::test]
async fn a_hung_server_is_detected_even_if_callers_cancel_before_the_timeout() {
    let Some(server) = Server::start(&[]) else { return };
    let limiter = limiter(&crate::connect(&server).await.with_timeout(Duration::from_secs(1)));
    assert!(limiter.check("ada").await.is_allowed());

    server.signal("-STOP");
    let waits = async || {
        tokio::time::timeout(Duration::from_millis(30), limiter.check("ada")).await.is_err()
    };
    let start = Instant::now();
    while waits().await {
        assert!(start.elapsed() < Duration::from_secs(3), "all callers still wait");
    }

    let mut waited = 0;
    for _ in 0..100 {
        waited += u32::from(waits().await);
    }
    assert!(waited <= 2, "{waited} of 100");
}

#[tokio::test]
async fn the_local_fallback_continues_from_the_last_known_usage() {
    let Some(mut server) = Server::start(&[]) else { return };
    let redis = crate::connect(&server).await;
    assert!(crate::options("100/day").build(&redis).unwrap().check_n("ada", 60).await.is_allowed());

    let mut processes = Vec::new();
    for (when_down, expected) in [
        (WhenDown::default(), [40, 100]),
        (WhenDown::Local { nodes: 4 }, [10, 25]),
        (WhenDown::Local { nodes: 999 }, [0, 1]),
        (WhenDown::Allow, [200, 200]),
        (WhenDown::Deny, [0, 0]),
    ] {
        let limiter = crate::options("100/day").when_down(when_down).build(&redis).unwrap();
        assert_eq!(limiter.check_n("ada", 0).await.remaining(), 40);
        processes.push((limiter, expected));
    }

    server.kill();
    for (limiter, expected) in processes {
        for (key, expected) in ["ada", "new"].into_iter().zip(expected) {
            let mut allowed = 0;
            for _ in 0..200 {
                allowed += u32::from(limiter.check(key).await.is_allowed());
            }
            assert_eq!(allowed, expected, "{key}");
        }
    }
}

/// The test fills Redis with cache entries that expire later than the limiter's key. Redis must
/// evict those unused entries, and keep the limiter's key.
#[tokio::test]
async fn volatile_lru_eviction_keeps_rate_limit_counts_that_are_in_use() {
    let Some(server) = Server::start(&["--maxmemory-policy", "volatile-lru", "--maxmemory", "8mb"])
    else {
        return;
    };
    let redis = crate::connect(&server).await;
    let control = &mut server.connection();
    let mut fill = |pages: std::ops::Range<u32>| {
        for page in pages {
            redis::Cmd::set_ex(page, "x".repeat(10_000), 86_400).exec(control).unwrap();
        }
    };

    fill(0..1_000);
    tokio::time::sleep(Duration::from_secs(2)).await; // Redis's LRU clock counts whole seconds
    let mut allowed = 0;
    for round in 100..130 {
        allowed +=
            u32::from(crate::options("2/h").build(&redis).unwrap().check("ada").await.is_allowed());
        fill(round * 10..round * 10 + 8);
    }
    assert_eq!(allowed, 2);
}
