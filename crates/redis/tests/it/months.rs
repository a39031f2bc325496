//! Calendar months on a server that evicts keys, and the ledger that removes them after their end.

use std::collections::HashMap;
use std::time::Duration;

use redis::cluster_routing::Slot;
use voussoir_core::{ManualClock, Nanos};
use voussoir_ratelimit::{Key, Limit};
use voussoir_redis::{Redis, SharedLimiter, WhenDown};

use crate::deployment::{self, LOGIN};
use crate::eviction::{evict_all, fill_cache, hosted_server};
use crate::oracle::url_with_clock;
use crate::server::{Server, wait_until};
use crate::{eventually, patient, plan, skip, try_connect};

const DAY: Duration = Duration::from_hours(24);
const MONTH: &str = "fixed 100/month";

/// Midnight UTC on February 10, 2024.
const FEBRUARY_10: Nanos = Nanos::from_secs(1_707_523_200);

/// Connects as the documented user, through a proxy that gives the scripts the returned clock.
async fn connect(server: &Server) -> (Redis, ManualClock) {
    let clock = ManualClock::new();
    clock.set(FEBRUARY_10);
    let mut url = url_with_clock(server, &clock).replace("://", &format!("://{LOGIN}"));

    if server.info("cluster_enabled") == Some(1) {
        let (_, port) = url.rsplit_once(':').unwrap();
        server.run(&format!("CONFIG SET cluster-announce-port {port}"));
        url = url.replace("redis:", "redis+cluster:");
    }
    (patient(try_connect(&url).await.unwrap()), clock)
}

/// Returns a new limiter, which has cached no denials.
fn limiter(redis: &Redis, name: &str, limits: &str) -> SharedLimiter {
    let builder = SharedLimiter::builder(name, plan("default", limits));
    builder.when_down(WhenDown::Deny).build(redis).unwrap()
}

fn custom<'a>(id: &'a str, limit: &str) -> Key<'a> {
    Key::new(id).with_limit(limit.parse::<Limit>().unwrap())
}

async fn remaining(limiter: &SharedLimiter, key: &Key<'_>) -> u32 {
    let decision = limiter.peek_n(key, 0).await;
    assert!(!decision.is_fallback());
    decision.remaining()
}

fn keys(server: &Server, pattern: &str) -> Vec<String> {
    server.query(&format!("KEYS {pattern}"))
}

/// Returns another customer whose keys are in the same cluster slot as those of `customer`.
fn neighbor_of(customer: &str) -> String {
    let slot = |id: &str| Slot::for_key(crate::sha1_digits(id));
    let wanted = slot(customer);
    (0..u32::MAX).map(|number| number.to_string()).find(|id| slot(id) == wanted).unwrap()
}

#[tokio::test]
async fn a_full_server_reopens_a_month_only_without_its_ledger() {
    let Some(server) = hosted_server("") else { return };
    let (redis, clock) = connect(&server).await;
    let cases = [
        (MONTH, Key::new("plan")),
        ("fixed 100/month day 20", Key::new("billing day")),
        ("1000/s,fixed 100/month,log 1000/day", Key::new("beside other limits")),
        ("1/s", custom("custom", MONTH)),
        ("1/s", custom("after a rate", "fixed 100/month day 31")),
    ];

    // Each round is in a new month. The second one finds the counts that the first has left.
    for (has_ledger, left) in [(true, 40), (true, 40), (false, 100)] {
        let redis = redis.clone().with_eviction_check(has_ledger);
        assert!(
            limiter(&redis, "test", "1/s")
                .check(&custom("after a rate", "5/day"))
                .await
                .is_allowed()
        );
        for (limits, key) in &cases {
            let budget = limiter(&redis, "test", limits);
            assert!(budget.check_n(key, 10).await.is_allowed(), "{key:?}");
            budget.reserve(key, 80).await.unwrap().settle(50).await.unwrap();
        }

        evict_all(&server);
        fill_cache(&server, "page");
        for (limits, key) in &cases {
            assert_eq!(remaining(&limiter(&redis, "test", limits), key).await, left, "{key:?}");
        }
        clock.advance(31 * DAY);
    }
}

#[tokio::test]
async fn a_running_call_is_charged_exactly_through_an_eviction() {
    let Some(server) = hosted_server("") else { return };
    let (redis, _) = connect(&server).await;

    // The holds of this plan had an expiry before it got a month.
    let earlier = limiter(&redis, "test", "1000/s").reserve("ada", 1).await.unwrap();
    let budget = limiter(&redis, "test", "1000/s,fixed 100/month");

    for key in [Key::new("ada"), custom("ada", MONTH)] {
        let running = budget.reserve(&key, 80).await.unwrap();
        evict_all(&server);
        running.settle(30).await.unwrap();
        assert_eq!(remaining(&budget, &key).await, 70, "{key:?}");
    }
    drop(earlier);
}

/// Each month has 30 new customers in one slot, whose processes crash during a call.
async fn assert_departed_customers_are_removed(server: &Server) {
    let (redis, clock) = connect(server).await;
    let (loyal, visitor) = (Key::new("ada"), neighbor_of("ada"));
    let budget = limiter(&redis, "loyal", MONTH);

    for month in 0..4 {
        assert_eq!(budget.check_n(&loyal, 7).await.remaining(), 93);
        for number in 0..30 {
            let limiter = limiter(&redis, &format!("visit-{month}-{number}"), MONTH);
            let key = if number % 2 == 0 { Key::new(&*visitor) } else { custom(&visitor, MONTH) };
            std::mem::forget(limiter.reserve(&key, 1).await.unwrap());
        }

        // Each customer of this month has a count and a set of holds.
        assert_eq!(keys(server, "*visit*").len(), 2 * 30, "{month}");
        assert_eq!(remaining(&budget, &loyal).await, 93);
        clock.advance(33 * DAY);
    }

    // Without new customers, the one who stays removes the others.
    for _ in 0..4 {
        assert_eq!(budget.check_n(&loyal, 7).await.remaining(), 93);
        clock.advance(31 * DAY);
    }
    let [ledger] = keys(server, "*ledger").try_into().unwrap();
    let entries: u32 = redis::cmd("ZCARD").arg(ledger).query(&mut server.connection()).unwrap();
    assert_eq!((server.query::<u32>("DBSIZE"), entries), (2, 1));
}

#[tokio::test]
async fn the_months_of_departed_customers_are_removed() {
    let Some(server) = deployment::server(&[]) else { return };
    assert_departed_customers_are_removed(&server).await;
}

#[tokio::test]
async fn the_months_of_departed_customers_are_removed_in_a_cluster() {
    let Some(nodes) = deployment::cluster(1, 0, Vec::new) else { return };
    assert_departed_customers_are_removed(&nodes[0]).await;
}

#[tokio::test]
async fn a_month_whose_billing_day_has_moved_stays_until_its_new_end() {
    let Some(server) = deployment::server(&[]) else { return };
    let (redis, clock) = connect(&server).await;
    let on_day = |day| limiter(&redis, "test", &format!("fixed 100/month day {day}"));

    assert!(on_day(12).check_n("ada", 10).await.is_allowed());
    let left = on_day(25).check_n("ada", 10).await.remaining();

    clock.advance(5 * DAY);
    assert!(on_day(25).check(&neighbor_of("ada")).await.is_allowed());
    assert_eq!(remaining(&on_day(25), &Key::new("ada")).await, left);
}

/// A handle without ledgers writes a month as earlier releases do, with an expiry.
#[tokio::test]
async fn months_are_shared_with_processes_that_set_an_expiry() {
    let Some(server) = hosted_server("") else { return };
    let (redis, clock) = connect(&server).await;
    let old = limiter(&redis.clone().with_eviction_check(false), "test", MONTH);
    let new = limiter(&redis, "test", MONTH);
    let ada = Key::new("ada");

    for (limiter, left) in [(&old, 90), (&new, 80), (&old, 70), (&new, 60)] {
        assert_eq!(limiter.check_n(&ada, 10).await.remaining(), left);
    }
    evict_all(&server);
    assert_eq!(remaining(&old, &ada).await, 60);

    // The ledger does not hear of the next month, and must not take it for the one that has ended.
    clock.advance(31 * DAY);
    assert!(old.check_n(&ada, 25).await.is_allowed());
    assert!(new.check(&neighbor_of("ada")).await.is_allowed());
    assert_eq!(remaining(&new, &ada).await, 75);
}

#[tokio::test]
async fn a_month_begins_while_an_ended_one_is_on_another_node() {
    let Some(nodes) = deployment::cluster(2, 0, Vec::new) else { return };
    let slot_of_ada = format!("CLUSTER KEYSLOT {}", crate::sha1_digits("ada"));
    let slot: u16 = nodes[0].query(&slot_of_ada);
    let [from, to] = [slot / 8_192, 1 - slot / 8_192].map(|index| &nodes[usize::from(index)]);
    let id = |server: &Server| server.query::<String>("CLUSTER MYID");

    let (redis, clock) = connect(from).await;
    let port = from.query::<(String, u16)>("CONFIG GET cluster-announce-port").1;
    let is_announced = || to.query::<String>("CLUSTER NODES").contains(&format!(":{port}@"));
    wait_until("the other node knows the proxy", is_announced);

    let budget = limiter(&redis, "loyal", MONTH);
    assert!(budget.check("ada").await.is_allowed());
    assert!(limiter(&redis, "departed", MONTH).check("ada").await.is_allowed());
    let [departed] = keys(from, "*departed*").try_into().unwrap();

    to.run(&format!("CLUSTER SETSLOT {slot} IMPORTING {}", id(from)));
    from.run(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", id(to)));
    from.run(&format!("MIGRATE 127.0.0.1 {} {departed} 0 5000", to.port()));
    clock.advance(31 * DAY);
    assert_eq!(budget.check_n("ada", 7).await.remaining(), 93);

    // The ledger still has the ended month, and can remove it after the move.
    let [ledger] = keys(from, "*ledger").try_into().unwrap();
    assert_eq!(redis::cmd("ZCARD").arg(ledger).query::<u32>(&mut from.connection()).unwrap(), 2);
}

/// Months cannot be evicted, so they can fill a server, which then refuses every new count.
#[tokio::test]
async fn a_server_that_is_full_of_months_recovers_when_they_end() {
    for limits in [MONTH, "fixed 100/month,1000/s"] {
        let Some(server) = hosted_server("") else { return };
        let (redis, clock) = connect(&server).await;
        let budget = limiter(&redis, "loyal", limits);
        assert!(budget.check("ada").await.is_allowed());
        assert!(limiter(&redis, "departed", MONTH).check("ada").await.is_allowed());

        server.run("CONFIG SET maxmemory 1");
        assert!(budget.check("ada").await.is_fallback(), "{limits}");

        clock.advance(31 * DAY);
        assert!(budget.reserve("ada", 1).await.is_ok(), "{limits}");
        assert_eq!(keys(&server, "*departed*"), [""; 0], "{limits}");
    }
}

/// Every ledger has an ended month, because a process begins its sweeps in a random slot.
#[tokio::test]
async fn a_program_without_months_sweeps_them_and_counts_refusals() {
    let Some(server) = deployment::server(&[]) else { return };
    let (redis, _) = connect(&server).await;
    let daily = limiter(&redis.clone().with_timeout(DAY), "retired", "1000000/day");

    let mut tags = HashMap::new();
    for tag in (0..200_000).map(|number| number.to_string()) {
        tags.entry(Slot::for_key(&tag)).or_insert(tag);
    }
    let mut fill = redis::pipe();
    for tag in tags.values() {
        fill.zadd(format!("limit:{{{tag}}} ledger"), format!("{tag:20}month"), 1);
    }
    fill.exec(&mut server.connection()).unwrap();
    let ledgers = || keys(&server, "*ledger").len();

    // One call makes up for the six sweeps of a minute.
    assert!(daily.check("ada").await.is_allowed());
    skip(Duration::from_mins(1)).await;
    assert!(daily.check("ada").await.is_allowed());
    eventually("six ledgers are gone", async || ledgers() <= tags.len() - 6).await;
    assert_eq!(redis.stats().refused_sweeps, 0);

    server.run("ACL SETUSER app -pttl");
    skip(Duration::from_secs(10)).await;
    assert!(daily.check("ada").await.is_allowed());
    eventually("a refusal is counted", async || redis.stats().refused_sweeps > 0).await;
}

/// With fewer customers than slots, nearly each of them has a ledger of their own.
#[tokio::test]
async fn a_ledger_is_about_as_small_as_its_entries() {
    let Some(server) = deployment::server(&[]) else { return };
    let (redis, _) = connect(&server).await;
    limiter(&redis, "tokens", MONTH).reserve("ada", 10).await.unwrap().settle(5).await.unwrap();

    let [ledger] = keys(&server, "*ledger").try_into().unwrap();
    let usage = redis::cmd("MEMORY").arg(("USAGE", ledger)).query(&mut server.connection());
    let bytes: u32 = usage.unwrap();
    assert!(bytes < 400, "{bytes}");
}
