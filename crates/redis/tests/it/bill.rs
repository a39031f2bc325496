//! Once Redis is back, the used budget equals the settled costs plus the estimates of the dropped
//! reservations, under each fallback.
//!
//! A seed fixes the calls and the schedule of the faults, but not how they interleave. The claim
//! holds for every interleaving, so a busy machine cannot fail these tests.

mod crashes;
mod faulty_proxy;
mod service;

use std::time::Duration;

use futures_util::future::join_all;
use test_support::size;
use tokio::time::{Instant, sleep};
use voussoir_core::ManualClock;
use voussoir_core::internal::Random;
use voussoir_redis::WhenDown;

use self::faulty_proxy::{Fault, FaultyProxy};
use self::service::{MONTH_END, Scenario, Service, TRAFFIC};
use crate::deployment::{self, DURABLE, LOGIN, finish_replication, replica_of};
use crate::eventually;
use crate::oracle::url_with_clock;
use crate::server::Server;

const FALLBACKS: [WhenDown; 3] = [WhenDown::Deny, WhenDown::Allow, WhenDown::Local { nodes: 2 }];

/// The seeds that run at the same time. Each begins with another one of the faults.
const SEEDS_AT_ONCE: u64 = Fault::ALL.len() as u64;

/// Switches random faults on and off for as long as the traffic lasts, and calls `midway` in the
/// middle of each one.
async fn inject_faults(proxy: &FaultyProxy, seed: u64, midway: impl Fn()) {
    let mut random = Random::seeded(!seed);
    let start = Instant::now();
    let mut choice = seed;

    while start.elapsed() < TRAFFIC {
        sleep(Duration::from_millis(300 + random.next_u64() % 400)).await;
        proxy.set_fault(Some(Fault::ALL[choice as usize % Fault::ALL.len()]));

        let half = Duration::from_millis(100 + random.next_u64() % 300);
        sleep(half).await;
        midway();
        sleep(half).await;

        proxy.set_fault(None);
        choice = random.next_u64();
    }
}

/// Runs a service with each fallback while `faults` runs, and compares its budgets with its bills.
async fn play(
    url: &str,
    seed: u64,
    clock: Option<&ManualClock>,
    proxies: &[FaultyProxy],
    faults: impl Future,
) {
    let scenario = |when_down| Scenario { seed, when_down, clock: clock.cloned() };
    let services = FALLBACKS.map(|when_down| Service::new(scenario(when_down), url));
    tokio::join!(join_all(services.iter().map(Service::serve)), faults);

    join_all(services.iter().map(Service::flush)).await;
    join_all(proxies.iter().map(FaultyProxy::drain)).await;
    for service in &services {
        service.assert_budgets_equal_bills().await;
    }
}

async fn for_each_seed(run: impl AsyncFn(u64)) {
    for round in 0..size(1, 17) {
        join_all((0..SEEDS_AT_ONCE).map(|index| run(round * SEEDS_AT_ONCE + index))).await;
    }
}

fn url_of(proxy: &FaultyProxy) -> String {
    format!("redis://127.0.0.1:{}", proxy.port())
}

#[tokio::test]
async fn budgets_equal_bills_behind_a_faulty_proxy() {
    let Some(server) = Server::start(&[]) else { return };

    for_each_seed(async |seed| {
        let proxies = [FaultyProxy::start(server.port(), seed).await];
        let faults = inject_faults(&proxies[0], seed, || ());
        play(&url_of(&proxies[0]), seed, None, &proxies, faults).await;
    })
    .await;
}

/// The month ends in the middle of the first fault.
#[tokio::test]
async fn budgets_equal_bills_after_an_outage_across_a_months_end() {
    let Some(server) = Server::start(&[]) else { return };
    let margin = Duration::from_secs(5);

    for_each_seed(async |seed| {
        let clock = ManualClock::new();
        clock.set(MONTH_END.saturating_sub(margin));
        let url = url_with_clock(&server, &clock);
        let port = url.rsplit(':').next().unwrap().parse().unwrap();

        let proxies = [FaultyProxy::start(port, seed).await];
        let faults =
            inject_faults(&proxies[0], seed, || clock.set(MONTH_END.saturating_add(margin)));
        play(&url_of(&proxies[0]), seed, Some(&clock), &proxies, faults).await;
    })
    .await;
}

#[tokio::test]
async fn budgets_equal_bills_after_restarts() {
    let Some(mut server) = Server::start(DURABLE) else { return };
    let url = server.url();

    let restarts = async {
        for _ in 0..2 {
            sleep(TRAFFIC / 4).await;
            server.kill();
            sleep(TRAFFIC / 6).await;
            server.restart();
        }
    };
    play(&url, 1, None, &[], restarts).await;
}

/// The faulty proxy stands before the first primary, which then dies. The replica has all of its
/// data by then, so no raise is needed. `crashes` has a failover that loses writes.
#[tokio::test]
async fn budgets_equal_bills_after_a_failover_by_sentinel() {
    let Some(mut primary) = deployment::server(&[]) else { return };
    let replica = replica_of(&primary, &[]);
    let proxies = [FaultyProxy::start(primary.port(), 0).await];

    let sentinel = Server::start(&["--sentinel"]).unwrap();
    sentinel.run(&format!("SENTINEL MONITOR main 127.0.0.1 {} 1", proxies[0].port()));
    eventually("the sentinel knows the replica", async || {
        format!("{:?}", sentinel.query::<redis::Value>("SENTINEL REPLICAS main")).contains("\"ok\"")
    })
    .await;

    let failover = async {
        sleep(TRAFFIC * 2 / 3).await;
        finish_replication(&primary, &replica);
        primary.kill();
        sentinel.run("SENTINEL FAILOVER main");
    };
    let faults = async { tokio::join!(inject_faults(&proxies[0], 3, || ()), failover) };
    let url = format!("redis+sentinel://{LOGIN}127.0.0.1:{}/main", sentinel.port());
    play(&url, 1, None, &proxies, faults).await;
    assert_eq!(replica.info::<String>("role").unwrap(), "master");
}

/// Each node has a faulty proxy, and the slot of one customer keeps moving, one key at a time.
#[tokio::test]
async fn budgets_equal_bills_in_a_cluster_whose_slots_move() {
    let Some(nodes) = deployment::cluster(2, 0, Vec::new) else { return };
    let mut proxies = Vec::new();
    for (seed, node) in (0..).zip(&nodes) {
        let proxy = FaultyProxy::start(node.port(), seed).await;
        node.run(&format!("CONFIG SET cluster-announce-port {}", proxy.port()));
        proxies.push(proxy);
    }

    let moves = async {
        let hash = crate::sha1_digits("ada");
        let slot: usize = nodes[0].query(&format!("CLUSTER KEYSLOT {hash}"));
        let owner = slot * nodes.len() / 16_384;
        for turn in owner..owner + 2 {
            sleep(TRAFFIC / 4).await;
            move_slot(slot, &nodes[turn % 2], &nodes[(turn + 1) % 2]).await;
        }
    };
    let faults = join_all((0..).zip(&proxies).map(|(seed, it)| inject_faults(it, seed * 3, || ())));
    let url = format!("redis+cluster://{LOGIN}127.0.0.1:{}", nodes[0].port());
    play(&url, 1, None, &proxies, async { tokio::join!(faults, moves) }).await;
}

async fn move_slot(slot: usize, from: &Server, to: &Server) {
    let [from_id, to_id] = [from, to].map(|node| node.query::<String>("CLUSTER MYID"));
    to.run(&format!("CLUSTER SETSLOT {slot} IMPORTING {from_id}"));
    from.run(&format!("CLUSTER SETSLOT {slot} MIGRATING {to_id}"));

    while let [key] = &from.query::<Vec<String>>(&format!("CLUSTER GETKEYSINSLOT {slot} 1"))[..] {
        let mut migrate = redis::cmd("MIGRATE");
        migrate.arg(("127.0.0.1", to.port(), key, 0, 30_000)).exec(&mut from.connection()).unwrap();
        sleep(Duration::from_millis(40)).await;
    }

    for node in [to, from] {
        node.run(&format!("CLUSTER SETSLOT {slot} NODE {to_id}"));
    }
}
