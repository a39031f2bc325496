//! A raise frees the estimates of lost settlements, and those of no running call.

use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use redis::{Value, from_redis_value_ref};
use tokio::runtime::Builder;
use voussoir_core::ManualClock;
use voussoir_ratelimit::{CalendarMonth, Key};
use voussoir_redis::{SharedLimiter, WhenDown};

use crate::deployment::{cluster, cluster_url};
use crate::holds::{MONTH, Setup, used};
use crate::oracle::connect_with_clock;
use crate::server::Server;
use crate::{eventually, options, patient, sha1_digits, skip, try_connect};

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);

/// Lets this runtime's renewals catch up with `clock`, which only Redis's scripts follow.
pub(crate) async fn until_renewed(server: &Server, clock: &ManualClock) {
    const LEASES: i64 = -9_000_000_000_000_000;
    let now = LEASES - clock.now().as_duration().as_secs().cast_signed() - 5;
    let has_ended_lease = |key| server.query::<u32>(&format!("ZCOUNT {key} {now} {LEASES}")) > 0;

    eventually("all leases are renewed", async || {
        let is_behind = server.query::<Vec<String>>("KEYS *holds").into_iter().any(has_ended_lease);
        if is_behind {
            skip(5 * MINUTE).await;
        }
        !is_behind
    })
    .await;
}

/// Begins `calls` with an estimate of 1,000 each in a process that is then killed.
fn crash(setup: &Setup, limits: &str, key: Key<'_>, calls: u32) {
    let process = async {
        let redis = connect_with_clock(&setup.server, &setup.clock);
        let limiter = options(limits).build(&redis).unwrap();
        let running = join_all((0..calls).map(|_| limiter.reserve(&key, 1_000))).await;
        assert!(running.iter().all(Result::is_ok));
        std::mem::forget(running);
    };

    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    std::thread::scope(|scope| drop(scope.spawn(move || runtime.block_on(process))));
}

async fn raise(setup: &Setup, limiter: &SharedLimiter, key: Key<'_>, bill: u32, age: Duration) {
    let as_of = SystemTime::UNIX_EPOCH + setup.clock.now().as_duration() - age;
    limiter.raise_used(&key, bill, as_of).await.unwrap();
}

#[tokio::test]
async fn one_raise_frees_all_estimates_of_a_killed_process() {
    let Some(setup) = Setup::new() else { return };
    let limiter = setup.limiter(MONTH, WhenDown::Deny);
    let month = CalendarMonth::new(1_000_000);

    for (id, is_custom, bill) in [("ada", false, 0), ("bob", true, 0), ("eve", true, 40_000)] {
        let key = if is_custom { Key::new(id).with_limit(month) } else { Key::new(id) };
        crash(&setup, MONTH, key, 250);

        setup.clock.advance(MINUTE * 9 / 10);
        raise(&setup, &limiter, key, bill, Duration::ZERO).await;
        assert_eq!(used(&limiter, &key).await, 250_000, "{id}: the leases have not ended");

        setup.clock.advance(MINUTE / 5);
        raise(&setup, &limiter, key, bill, Duration::ZERO).await;
        assert_eq!(used(&limiter, &key).await, bill, "{id}");
    }
}

#[tokio::test]
async fn only_a_bill_of_this_month_frees_an_estimate() {
    let Some(setup) = Setup::new() else { return };
    let limiter = setup.limiter(MONTH, WhenDown::Deny);
    crash(&setup, MONTH, Key::new("ada"), 3);
    setup.clock.advance(DAY);

    limiter.reserve("ada", 50).await.unwrap().settle(7).await.unwrap();
    raise(&setup, &limiter, Key::new("ada"), 500, 2 * DAY).await;
    assert_eq!(used(&limiter, "ada").await, 3_007);
}

#[tokio::test]
async fn an_estimate_is_freed_once_and_only_in_its_month() {
    let Some(setup) = Setup::new() else { return };
    let limits = "fixed 1000000/month, fixed 9000/day";
    let limiter = setup.limiter(MONTH, WhenDown::Deny);
    assert!(limiter.check_n("ada", 50_000).await.is_allowed());
    crash(&setup, limits, Key::new("ada"), 3);

    // The bill is far behind, so it hides no second refund.
    for _ in 0..2 {
        setup.clock.advance(2 * MINUTE);
        setup.raise(&setup.limiter(limits, WhenDown::Deny), 1).await;
        assert_eq!(used(&limiter, "ada").await, 50_000);
    }
    assert_eq!(used(&setup.limiter("fixed 9000/day", WhenDown::Deny), "ada").await, 3_000);

    crash(&setup, MONTH, Key::new("ada"), 3);
    setup.clock.advance(30 * DAY);
    assert!(limiter.check_n("ada", 5_000).await.is_allowed());
    setup.raise(&limiter, 1).await;
    assert_eq!(used(&limiter, "ada").await, 5_000);
}

#[tokio::test]
async fn an_estimate_that_a_raise_has_replaced_is_not_freed_again() {
    let Some(setup) = Setup::new() else { return };
    let limiter = setup.limiter(MONTH, WhenDown::Deny);
    crash(&setup, MONTH, Key::new("ada"), 3);
    setup.raise(&limiter, 20_000).await;

    setup.clock.advance(2 * MINUTE);
    setup.raise(&limiter, 1).await;
    assert_eq!(used(&limiter, "ada").await, 20_000);
}

#[tokio::test]
async fn one_call_removes_only_some_old_holds_and_leases() {
    let Some(setup) = Setup::new() else { return };
    let limiter = setup.limiter(MONTH, WhenDown::Deny);
    let call = async || limiter.reserve("ada", 1).await.unwrap().settle(1).await.unwrap();
    crash(&setup, MONTH, Key::new("ada"), 600);

    // The key stays in use, so its ledger does not delete the whole set.
    setup.clock.advance(20 * DAY);
    call().await;
    setup.clock.advance(20 * DAY);

    let mut notes = vec![setup.notes()];
    for _ in 0..1_000 {
        call().await;
        notes.push(setup.notes());
        if notes.ends_with(&[0]) {
            break;
        }
    }
    notes.dedup();
    assert_eq!(notes, [2 * 600, 2 * 100, 0]);
}

#[tokio::test]
async fn a_long_call_keeps_its_estimate_with_few_renewals() {
    let Some(setup) = Setup::new() else { return };
    let limiter = setup.limiter(MONTH, WhenDown::Deny);
    let running = limiter.reserve("ada", 8_000).await.unwrap();

    // A renewal lasts for the call's age, so none is needed after the first hour.
    setup.clock.advance(60 * MINUTE);
    until_renewed(&setup.server, &setup.clock).await;
    setup.clock.advance(60 * MINUTE);
    setup.raise(&limiter, 0).await;
    assert_eq!(used(&limiter, "ada").await, 8_000);

    running.settle(500).await.unwrap();
    assert_eq!((used(&limiter, "ada").await, setup.notes()), (500, 0));
}

/// Only Redis's clock moves, as if the process were frozen.
#[tokio::test]
async fn a_running_call_that_was_freed_counts_once() {
    let Some(setup) = Setup::new() else { return };
    let limiter = setup.limiter(MONTH, WhenDown::Deny);
    assert!(limiter.check_n("ada", 20_000).await.is_allowed());
    let settled = limiter.reserve("ada", 8_000).await.unwrap();
    let renewed = limiter.reserve("ada", 3_000).await.unwrap();

    setup.clock.advance(2 * MINUTE);
    setup.raise(&limiter, 1).await;
    assert_eq!(used(&limiter, "ada").await, 20_000);
    settled.settle(500).await.unwrap();
    assert_eq!(used(&limiter, "ada").await, 20_500);

    skip(MINUTE).await;
    eventually("the estimate counts again", async || used(&limiter, "ada").await == 23_500).await;
    renewed.settle(70).await.unwrap();
    assert_eq!(used(&limiter, "ada").await, 20_570);
}

#[tokio::test]
async fn a_silent_node_does_not_hold_up_the_renewals_on_others() {
    let Some(nodes) = cluster(2, 0, Vec::new) else { return };
    let redis = patient(try_connect(&cluster_url(&nodes)).await.unwrap());
    let limiter = options(MONTH).build(&redis).unwrap();
    let node_of = |id: &String| {
        nodes[0].query::<usize>(&format!("CLUSTER KEYSLOT {}", sha1_digits(id))) / 8_192
    };
    let ids = [0, 1].map(|node| (0..99).map(|it| it.to_string()).find(|id| node_of(id) == node));
    let [on_silent, on_healthy] = ids.map(Option::unwrap);
    let wait_for_polls = async |polls| {
        for _ in 0..polls {
            skip(Duration::from_secs(10)).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };

    let _stuck = limiter.reserve(&on_silent, 1).await.unwrap();
    nodes[0].signal("-STOP");
    wait_for_polls(2).await;

    let _running = limiter.reserve(&on_healthy, 1).await.unwrap();
    let reads_of_holds = nodes[1].calls_of("zscore");
    wait_for_polls(4).await;
    let is_renewed = async || nodes[1].calls_of("zscore") > reads_of_holds;
    eventually("the healthy node's lease is renewed", is_renewed).await;
}

#[tokio::test]
async fn a_live_check_waits_behind_few_renewals() {
    let Some(server) = Server::start(&[]) else { return };
    let redis = crate::connect(&server).await.with_timeout(DAY).with_queue_timeout(DAY);
    let limiter = options(MONTH).build(&redis.with_eviction_check(false)).unwrap();
    assert!(limiter.check("ada").await.is_allowed());

    let keys: Vec<_> = (0..test_support::size(3_000, 100_000)).map(|it| it.to_string()).collect();
    let running = join_all(keys.iter().map(|key| limiter.reserve(key.as_str(), 1))).await;
    assert!(running.iter().all(Result::is_ok));

    // Redis holds the renewals back until the check is queued. It then runs all calls in order, and
    // the check is the first one to read a count.
    server.run("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 1000000");
    server.signal("-STOP");
    skip(MINUTE).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    let resume = async { server.signal("-CONT") };
    let (decision, ()) = tokio::join!(biased; limiter.check("ada"), resume);
    assert!(decision.is_allowed());

    let log: Vec<Vec<Value>> = server.query("SLOWLOG GET -1");
    let words = log.iter().rev().map(|entry| &entry[3].as_sequence().unwrap()[0]);
    let commands = words.map(|word| from_redis_value_ref::<String>(word).unwrap());
    let ahead = commands.take_while(|it| it != "GET").filter(|it| it == "EVALSHA").count();
    assert!((1..300).contains(&ahead), "{ahead}");
    std::mem::forget(running);
}
