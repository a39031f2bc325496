//! A flood of calls for one key must not count as a Redis outage. But if the server is too slow for
//! the calls of many different keys, that must count as an outage.
//!
//! A proxy adds latency, so that working through the queue takes longer than the timeout even on a
//! fast machine.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, poll};
use voussoir_redis::{Redis, SharedLimiter, SharedLock, WhenDown};

use crate::options;
use crate::proxy::Proxy;
use crate::server::Server;

const FLOOD: usize = 4_096;
const LATENCY: Duration = Duration::from_millis(40);
/// The timeout of a call. It is shorter than the time that Redis needs to answer all `FLOOD` calls,
/// which is 16 round trips of at least `LATENCY` each.
const TIMEOUT: Duration = Duration::from_millis(500);

async fn process(proxy: &Proxy, queue_timeout: Duration) -> Redis {
    let redis = crate::try_connect(&proxy.url()).await.unwrap();
    redis.with_timeout(TIMEOUT).with_queue_timeout(queue_timeout)
}

async fn admitted(limiter: &SharedLimiter, keys: impl Iterator<Item = String>) -> usize {
    let decisions = join_all(keys.map(async |key| limiter.check(&key).await)).await;
    decisions.iter().filter(|decision| decision.is_allowed()).count()
}

fn one_key() -> impl Iterator<Item = String> {
    std::iter::repeat_n("flood".to_owned(), FLOOD)
}

/// Floods two processes with checks for one key, and then checks `burst` new keys concurrently.
/// Meanwhile, another client's checks on the first process must keep succeeding.
pub(crate) async fn flood_two_processes(processes: [Redis; 2], burst: usize) {
    let build = |redis| options("3000/365day").when_down(WhenDown::default()).build(redis).unwrap();
    let [one, other] = processes.each_ref().map(build);
    let strict = options("3000/365day").build(&processes[0]).unwrap();
    let other_client = async || {
        for _ in 0..5 {
            assert!(strict.check("bob").await.is_allowed());
        }
    };

    let (by_one, by_other, ()) =
        tokio::join!(admitted(&one, one_key()), admitted(&other, one_key()), other_client());
    assert_eq!(by_one + by_other, 3_000);

    let new_keys = (0..burst).map(|key| key.to_string());
    assert_eq!(tokio::join!(admitted(&strict, new_keys), other_client()).0, burst);

    for stats in processes.map(|redis| redis.stats()) {
        assert_eq!((stats.outages, stats.fallback_decisions, stats.connections), (0, 0, 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_flooded_processes_admit_exactly_the_limit_and_still_serve_other_clients() {
    let Some(server) = Server::start(&[]) else { return };
    let proxy = Proxy::start(server.port(), LATENCY).await;
    let queue_timeout = Duration::from_secs(30);
    let processes = [process(&proxy, queue_timeout).await, process(&proxy, queue_timeout).await];
    flood_two_processes(processes, FLOOD).await;
}

#[tokio::test]
#[ignore = "the default timeout of 50 ms needs a quiet machine"]
async fn the_limit_stays_exact_during_a_flood_with_the_default_timeouts() {
    let Some(server) = Server::start(&[]) else { return };
    let process = async || crate::try_connect(&server.url()).await.unwrap();
    // Check only 1,024 new keys at once. An unoptimized build needs about 200 ms for 4,096 checks,
    // and after that long, a backlog of many keys counts as an outage, so the limiter uses its
    // fallback.
    flood_two_processes([process().await, process().await], 1_024).await;
}

/// The flood takes eight round trips, and the queue timeout allows only six. Both times are long
/// compared with the CPU time of the checks, so that the result does not depend on the machine.
#[tokio::test]
async fn checks_for_a_flooded_key_are_denied_at_the_queue_timeout_but_other_keys_still_work() {
    const CHECKS: usize = 2_048;
    const ROUND_TRIP: Duration = Duration::from_millis(700);

    let Some(server) = Server::start(&[]) else { return };

    for (name, when_down) in [("allow", WhenDown::Allow), ("local", WhenDown::default())] {
        let proxy = Proxy::start(server.port(), Duration::ZERO).await;
        let redis = process(&proxy, 6 * ROUND_TRIP).await.with_timeout(6 * ROUND_TRIP);
        proxy.set_latency(ROUND_TRIP);

        let plan = crate::plan("default", "100000/365day");
        let limiter =
            SharedLimiter::builder(name, plan).when_down(when_down).build(&redis).unwrap();
        let others = async {
            let lock = SharedLock::new(&redis);
            let (decision, job) = tokio::join!(limiter.check("bob"), lock.run("job", async |_| ()));
            assert!(decision.is_allowed() && job.is_ok(), "{name}: {decision:?} {job:?}");
        };

        // Queue the whole flood before the connection's task, which shares our thread, can send any
        // of it. A busy machine would otherwise start the checks no faster than Redis answers them,
        // so that none would have to wait.
        let mut flood: Vec<_> = (0..CHECKS).map(|_| Box::pin(limiter.check("flood"))).collect();
        for check in &mut flood {
            assert!(poll!(check).is_pending());
        }

        let (decisions, ()) = tokio::join!(join_all(flood), others);
        let admitted = decisions.iter().filter(|decision| decision.is_allowed()).count();
        let stats = redis.stats();
        assert!(admitted < CHECKS, "{name}: the queue timeout has not expired: {stats:?}");
        assert_eq!(admitted as u64 + stats.overloaded_calls, CHECKS as u64, "{name}");
        assert_eq!((stats.outages, stats.fallback_decisions), (0, 0), "{name}");
    }
}

/// Each round trip (300 ms) is within the timeout (700 ms), but all calls together take 4.8 s. A
/// slow server counts as down after four timeouts, or 2.8 s. The default queue timeout must
/// therefore grow with the timeout: if it stayed at 2 s, calls would be denied before `when_down`
/// applies.
#[tokio::test]
async fn a_slow_server_counts_as_an_outage_so_the_when_down_option_applies() {
    let Some(server) = Server::start(&[]) else { return };
    let proxy = Proxy::start(server.port(), Duration::from_millis(300)).await;
    let redis =
        crate::try_connect(&proxy.url()).await.unwrap().with_timeout(Duration::from_millis(700));
    let limiter = options("10/day").when_down(WhenDown::Allow).build(&redis).unwrap();

    assert_eq!(admitted(&limiter, (0..FLOOD).map(|key| key.to_string())).await, FLOOD);
    let stats = redis.stats();
    assert_eq!((stats.outages, stats.overloaded_calls), (1, 0));

    crate::eventually("Redis has caught up", async || redis.stats().is_available).await;
}

#[tokio::test]
async fn extreme_timeouts_cause_no_panic() {
    let Some(server) = Server::start(&[]) else { return };
    for timeout in [Duration::ZERO, Duration::MAX] {
        let redis = crate::try_connect(&server.url()).await.unwrap().with_timeout(timeout);
        let with_queue_timeout = |time| redis.clone().with_queue_timeout(time);

        for redis in
            [redis.clone(), with_queue_timeout(Duration::ZERO), with_queue_timeout(Duration::MAX)]
        {
            let _ = options("100/day").build(&redis).unwrap().check("ada").await;
            let patient = options("100/day").build(&crate::patient(redis)).unwrap();
            assert!(patient.check("ada").await.is_allowed());
        }
    }
}

#[tokio::test]
async fn a_check_for_another_key_does_not_wait_behind_a_flood() {
    let Some(server) = Server::start(&[]) else { return };
    let proxy = Proxy::start(server.port(), LATENCY).await;
    let redis = crate::patient(crate::try_connect(&proxy.url()).await.unwrap());
    let limiter = options("100000/365day").build(&redis).unwrap();

    let mut flood: Vec<_> = (0..FLOOD).map(|_| limiter.check("ada").boxed()).collect();
    assert!(flood.iter_mut().all(|call| call.now_or_never().is_none()));
    assert!(limiter.check("bob").await.is_allowed());

    // This blocking query also stops the proxy, which runs on the same thread. The count therefore
    // shows how much of the flood was served before Bob's check.
    let stats: String = server.query("INFO commandstats");
    let calls = stats.split("cmdstat_evalsha:calls=").nth(1).and_then(|it| it.split(',').next());
    let answered: usize = calls.unwrap().parse().unwrap();
    assert!(answered < FLOOD / 2, "{answered} calls came first");
}

#[tokio::test]
async fn unpolled_calls_do_not_block_other_calls() {
    let Some(server) = Server::start(&[]) else { return };
    let limiter = options("100000/365day").build(&crate::connect(&server).await).unwrap();

    let mut parked: Vec<_> = (0..1_000).map(|_| limiter.check("ada").boxed()).collect();
    for call in &mut parked {
        assert!(poll!(call).is_pending());
    }
    assert_eq!(limiter.check("ada").await.remaining(), 100_000 - 1_001);
}

#[tokio::test]
async fn at_most_256_calls_are_sent_to_a_frozen_server() {
    let Some(server) = Server::start(&[]) else { return };
    let redis = crate::connect(&server).await.with_timeout(Duration::from_millis(200));
    let limiter = options("100000/365day").build(&redis).unwrap();

    server.signal("-STOP");
    assert_eq!(admitted(&limiter, one_key()).await, 0);
    assert_eq!(redis.stats().overloaded_calls, 0, "the queue has waited for its own timeout");

    server.signal("-CONT");
    crate::eventually("Redis is back", async || redis.stats().is_available).await;
    let observer = options("100000/365day").build(&crate::connect(&server).await).unwrap();
    let counted = 100_000 - observer.check_n("flood", 0).await.remaining();
    assert!((1..=256).contains(&counted), "{counted}");
}
