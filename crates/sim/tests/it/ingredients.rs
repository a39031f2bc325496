//! Checks that the optional ingredients of a scenario work as documented, and cause no false
//! reports of violations. They include weights, zones, servers that warm up, membership changes,
//! and caller behavior.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tower::Layer;
use voussoir_breaker::{CircuitBreaker, Policy, PolicyBuilder, Retry};
use voussoir_ratelimit::TokenBucket;
use voussoir_sim::{
    Call, Cluster, Fault, FaultKind, Ingredient, Property, Report, Scenario, ServerChange,
    Simulation,
};
use voussoir_tower::PolicyLayer;

use crate::common::*;

/// Returns a client that sends all calls to the initial server with the given index, whatever
/// happens to that server.
fn only(server: usize, cluster: &Cluster) -> impl AsyncFn(Call) -> bool + use<> {
    let server = cluster.servers().swap_remove(server);
    async move |call| tokio::time::timeout(secs(1), server.call(call)).await == Ok(Ok(()))
}

fn mean_latency(scenario: &Scenario, server: usize) -> Duration {
    let totals = scenario.run(|cluster| only(server, &cluster)).unwrap().client();
    totals.waited / u32::try_from(totals.calls).unwrap()
}

/// Returns a scenario with 30 calls per second, in which a server can handle 10 calls per second
/// for each unit of its weight.
fn busy() -> Scenario {
    Scenario::new().servers(2).workers(1).service_time(millis(100)).rate(30.0)
}

#[test]
fn server_capacity_grows_with_weight_and_the_baseline_client_respects_weights() {
    let scenario = busy().weights([1, 5]);
    let large = scenario.run(|cluster| only(1, &cluster)).unwrap();
    let small = scenario.run(|cluster| only(0, &cluster)).unwrap();

    assert_eq!(large.client().failed, 0, "{large}");
    assert_eq!(large.baseline().failed, 0, "{large}");
    assert_violates(&small, Property::NoHarm);
}

#[test]
fn changing_a_servers_weight_changes_its_capacity() {
    let failed = |scenario: Scenario| scenario.run(|it| only(0, &it)).unwrap().client().failed;

    assert_eq!(failed(busy().reweight(Duration::ZERO, 0, 5)), 0);
    assert!(failed(busy().weights([5]).reweight(secs(10), 0, 1)) > 300);
}

#[test]
fn failover_is_checked_only_if_the_healthy_servers_have_enough_capacity() {
    let applies = |scenario: Scenario| {
        let report = scenario.fault(first_server(FaultKind::Down)).run(round_robin).unwrap();
        check_of(&report, Property::Failover).is_some()
    };

    assert!(applies(busy().weights([1, 5])));
    assert!(!applies(busy().weights([5, 1])));
    assert!(applies(busy().weights([5, 5]).standby([1])));
    assert!(!applies(busy().servers(3).weights([5, 1, 5]).standby([2])));
    assert!(applies(busy().weights([5, 1, 4]).join(secs(1), 2)));
    assert!(!applies(busy().weights([5, 1, 4]).join(secs(1), 2).leave(secs(20), 2)));
    assert!(!applies(busy().weights([5, 1, 4]).join(secs(4), 2).warm_up(secs(10))));
}

#[test]
fn calls_to_a_remote_server_take_longer_by_the_remote_latency() {
    let scenario = Scenario::new().servers(2).rate(5.0).remote([1]).remote_latency(millis(7));
    assert_eq!(mean_latency(&scenario, 1), mean_latency(&scenario, 0) + millis(7));
}

#[test]
fn only_a_restarted_server_is_slow_during_the_warm_up_time() {
    let restart = Fault::new(FaultKind::Down, Duration::ZERO..millis(1)).on(0..1);
    let scenario = outage(2, restart).warm_up(secs(35));

    // The scenario lasts 70 s. During the 35 s of its warm-up, the restarted server is twice as
    // slow on average, so expect a ratio of about 1.5.
    let ratio = mean_latency(&scenario, 0).div_duration_f64(mean_latency(&scenario, 1));
    assert!((1.4..1.6).contains(&ratio), "{ratio}");
}

#[test]
fn cluster_watch_reports_each_server_change_when_it_happens() {
    let scenario = Scenario::new().rate(1.0).remote([1]).join(secs(1), 1).reweight(secs(2), 1, 3);
    let scenario = scenario.leave(secs(3), 0).announce_every(secs(30));

    let log = Arc::new(Mutex::new(Vec::new()));
    let report = scenario.run(|cluster| {
        let log = Arc::clone(&log);
        log.lock().clear();
        let start = tokio::time::Instant::now();
        let watched = cluster.clone();
        cluster.watch(move |change| {
            let (name, server) = match change {
                ServerChange::Announced(server) => ("announced", server),
                ServerChange::Reweighted(server) => ("reweighted", server),
                ServerChange::Removed(server) => ("removed", server),
            };
            let server = format!("{} {} {}", server.id(), server.zone(), server.weight());
            log.lock().push(format!(
                "{:?} {name} {server} of {}",
                start.elapsed(),
                watched.servers().len()
            ));
        });
        one_attempt(cluster)
    });

    assert_eq!(report.unwrap().client().failed, 0);
    let expected = [
        "1s announced 1 remote 1 of 2",
        "2s reweighted 1 remote 3 of 2",
        "3s removed 0 local 1 of 1",
        "30s announced 1 remote 3 of 1",
    ];
    assert_eq!(*log.lock(), expected);
    assert_eq!(Arc::strong_count(&log), 1, "a watcher that owns the cluster has leaked");
}

#[test]
fn a_client_that_ignores_membership_changes_fails_but_the_baseline_client_does_not() {
    let scenario = Scenario::new().rate(20.0).join(secs(5), 1).leave(secs(5), 0);
    let report = scenario.run(|cluster| only(0, &cluster)).unwrap();

    assert_eq!(report.baseline().failed, 0);
    assert_violates(&report, Property::NoHarm);
}

#[test]
fn client_start_can_delay_the_first_call_until_an_outage_has_begun() {
    let scenario = outage(1, all_servers(FaultKind::Down)).client_start(TROUBLE.start);
    let gives_up_at_first_failure = |cluster| breaker(cluster, secs(1000));

    let totals = scenario.run(gives_up_at_first_failure).unwrap().client();
    assert_eq!(totals.attempts, 1);
    assert_eq!(totals.failed, totals.calls);
}

#[test]
fn a_breaker_that_ignores_cancellations_violates_fail_fast() {
    let scenario = outage(1, all_servers(FaultKind::Hang)).rate(50.0);
    let run = |scenario: &Scenario| scenario.run(|cluster| breaker(cluster, secs(5))).unwrap();

    assert_holds(&run(&scenario), Property::FailFast);
    assert_violates(&run(&scenario.patience(millis(500))), Property::FailFast);
}

#[test]
fn a_batch_loses_calls_to_the_servers_rate_limit_unless_the_policy_has_that_limit() {
    // About 1,000 calls arrive within a second.
    let batch = Fault::new(FaultKind::Spike { factor: 1_000.0 }, Duration::ZERO..secs(1));
    let scenario = Scenario::new().rate(1.0).fault(batch).rate_limit(50, 25).deadline(secs(120));

    let run = |knows_limit: bool| {
        let client = |cluster: Cluster| {
            let policy = Policy::builder().timeout(secs(120)).retry(Retry::default());
            let mut policy = policy.breaker(CircuitBreaker::builder());
            if let Some(limit) = cluster.rate_limit().filter(|_| knows_limit) {
                policy = policy
                    .rate_limit(TokenBucket::per_second(limit).burst(1))
                    .rate_limit_max_wait(Duration::MAX)
                    .pause_on_refusal();
            }
            let service = PolicyLayer::new(policy.build().unwrap()).layer(cluster);
            async move |call: Call| call.send(service.clone()).await
        };
        scenario.run(client).unwrap().client()
    };

    let totals = run(true);
    assert!(totals.calls > 950 && totals.failed == 0, "{totals:?}");
    assert!((1..=50).contains(&(totals.attempts - totals.calls)), "{totals:?}");
    assert!(run(false).failed > 800);
}

#[test]
fn pause_on_refusal_does_not_turn_a_servers_load_shedding_into_an_outage() {
    let failed = |scenario: &Scenario, policy: PolicyBuilder| {
        let client = |cluster: Cluster| {
            let policy = policy.clone().attempt_timeout(cluster.timeout()).retry(Retry::default());
            let service = PolicyLayer::new(policy.build().unwrap()).layer(cluster);
            async move |call: Call| call.send(service.clone()).await
        };
        scenario.run(client).unwrap().client().failed
    };

    let shedding = FaultKind::Status { code: 503, retry_after: true, share: 0.3 };
    for kind in [FaultKind::Spike { factor: 3.0 }, FaultKind::Hang, shedding] {
        let fault = Fault::new(kind, secs(5)..secs(25));
        let scenario = Scenario::new().workers(4).rate(50.0);
        let scenario = scenario.queue(5).retry_after(true).fault(fault);

        let unlimited = failed(&scenario, Policy::builder().timeout(Duration::from_secs(30)));
        let policy = Policy::builder()
            .timeout(Duration::from_secs(30))
            .rate_limit(TokenBucket::per_second(10_000));
        let limited = failed(&scenario, policy.rate_limit_max_wait(secs(30)).pause_on_refusal());
        assert!(unlimited > 0, "{scenario}");
        assert!(limited <= unlimited + unlimited / 20, "{limited} and {unlimited}: {scenario}");
    }
}

fn run_layer(scenario: &Scenario, policy: &PolicyBuilder) -> Report {
    let client = |cluster: Cluster| {
        let service = PolicyLayer::new(policy.clone().build().unwrap()).layer(cluster);
        async move |call: Call| call.send(service.clone()).await
    };
    scenario.run(client).unwrap()
}

#[test]
fn a_worker_pool_does_not_count_time_in_its_backlog_as_waiting() {
    // The single worker needs over 20 minutes for this scenario's calls.
    let scenario = Scenario::new().workers(1).service_time(millis(400));
    assert!(scenario.run(one_attempt).unwrap().client().failed > 3_000);

    let totals = scenario.worker_pool(1).run(one_attempt).unwrap().client();
    assert_eq!(totals.failed, 0);
    assert!(totals.waited < millis(500 * totals.calls), "{totals:?}");
}

#[test]
fn the_batch_policy_loses_no_calls_to_an_unknown_rate_limit_but_plain_retries_do() {
    let batch = Fault::new(FaultKind::Spike { factor: 1_000.0 }, Duration::ZERO..secs(1));
    let scenario = Scenario::new().rate(1.0).fault(batch).rate_limit(20, 20).worker_pool(32);
    let failed = |policy| run_layer(&scenario, &policy).client().failed;

    assert_eq!(failed(Policy::batch(secs(1))), 0);
    assert!(
        failed(Policy::builder().timeout(Duration::from_secs(30)).retry(Retry::default())) > 700
    );
}

#[test]
fn a_rate_limited_resource_harms_other_callers_only_with_pause_on_refusal() {
    let simulation = Simulation::new().servers(1).rate(20.0).utilization(0.3);
    let simulation = simulation.ingredient(Ingredient::LimitedResource, 1.0);
    let scenarios = (0..30).map(|seed| simulation.scenario(seed).unwrap());
    let scenarios: Vec<_> = scenarios
        .filter(|it| it.to_string().contains("trouble: noisy neighbor (limited resource"))
        .collect();
    assert_ne!(scenarios, []);

    let policy = Policy::builder()
        .timeout(Duration::from_secs(30))
        .retry(Retry::default())
        .rate_limit(TokenBucket::per_second(50));
    let policy = policy.rate_limit_max_wait(millis(250));
    let pausing = policy.clone().pause_on_refusal();
    for scenario in scenarios {
        assert_holds(&run_layer(&scenario, &policy), Property::Isolation);
        assert_violates(&run_layer(&scenario, &pausing), Property::Isolation);
    }
}

#[test]
fn ingredients_such_as_zones_are_off_by_default_and_do_not_change_a_scenarios_faults() {
    let signs = [
        (Ingredient::Weights, "weights"),
        (Ingredient::Zones, "remote"),
        (Ingredient::Standby, "standby"),
        (Ingredient::SlowStart, "warm-up"),
        (Ingredient::Membership, "changes"),
        (Ingredient::Grpc, "gRPC"),
        (Ingredient::StartInOutage, "client starts"),
        (Ingredient::ShortPatience, "patience"),
        (Ingredient::RateLimit, "rate limit"),
        (Ingredient::WorkerPool, "worker pool"),
    ];
    let plain = Simulation::new().servers(3);
    let text = |simulation: &Simulation, seed| simulation.scenario(seed).unwrap().to_string();

    for (ingredient, sign) in signs {
        assert_eq!(ingredient.to_string().parse(), Ok(ingredient));
        for seed in 0..50 {
            let without = text(&plain, seed);
            let with = text(&plain.clone().ingredient(ingredient, 1.0), seed);
            assert!(with.contains(sign) && !without.contains(sign), "{with}");
            assert_eq!(
                with.split_once("trouble").unwrap().1,
                without.split_once("trouble").unwrap().1
            );
        }
    }
}

#[test]
fn the_heavy_neighbor_ingredient_changes_only_scenarios_with_a_noisy_neighbor() {
    let heavy = Simulation::new().ingredient(Ingredient::HeavyNeighbor, 1.0);

    for seed in 0..50 {
        let without = Simulation::new().scenario(seed).unwrap().to_string();
        let with = heavy.scenario(seed).unwrap().to_string();
        if without.contains("noisy neighbor") {
            assert!(with.contains("(heavy,") && with.contains("bulkhead by account"), "{with}");
        } else {
            assert_eq!(with, without);
        }
    }
}

#[test]
fn weights_zones_and_standbys_do_not_raise_the_utilization() {
    let plain = Simulation::new().utilization(0.8);
    let changed = plain
        .ingredient(Ingredient::Weights, 0.7)
        .ingredient(Ingredient::Zones, 0.7)
        .ingredient(Ingredient::Standby, 0.7);

    for seed in 0..500 {
        let text = changed.scenario(seed).unwrap().to_string();
        let percent = text.split_once("utilization ").unwrap().1.split_once('%').unwrap().0;
        assert!(percent.parse::<u32>().unwrap() <= 80, "{text}");
    }
}

#[test]
fn a_partial_hang_makes_the_configured_fraction_of_attempts_time_out() {
    let run = |kind| outage(1, all_servers(kind)).run(one_attempt).unwrap().client();
    let partial = run(FaultKind::PartialHang { share: 0.3 });

    let share = partial.failed as f64 / run(FaultKind::Hang).failed as f64;
    assert!((0.25..0.35).contains(&share), "{share}");
    assert_eq!(partial.p99_latency, secs(1));
}

#[test]
fn the_partial_hang_ingredient_makes_hangs_partial_and_leaves_other_scenarios_alone() {
    let partial = Simulation::new().ingredient(Ingredient::PartialHang, 1.0);

    for seed in 0..50 {
        let without = Simulation::new().scenario(seed).unwrap().to_string();
        let with = partial.scenario(seed).unwrap().to_string();
        assert_eq!(with.matches("% hang").count(), without.matches(" hang").count(), "{with}");
        assert_eq!(with == without, !without.contains(" hang"));
    }
}
