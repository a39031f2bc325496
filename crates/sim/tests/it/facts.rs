//! Checks that generated scenarios respect what a user sets explicitly on a `Simulation`, such as
//! the dependency's queue length.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;
use voussoir_breaker::{CircuitBreaker, Policy, Retry};
use voussoir_sim::{Cluster, Distribution, FaultKind, Property, Simulation};

use crate::common::*;

#[test]
fn generated_scenarios_keep_explicit_options_such_as_the_queue_length() {
    let simulation = Simulation::new()
        .all_ingredients()
        .queue(7)
        .retry_after(false)
        .finish_canceled(true)
        .distribution(Distribution::Exponential)
        .rate_limit(90, 80)
        .patience(secs(2))
        .deadline(secs(3))
        .processes(4)
        .worker_pool(5)
        .cache(true);

    for seed in 0..300 {
        let scenario = simulation.scenario(seed).unwrap();
        let expected = scenario
            .clone()
            .queue(7)
            .retry_after(false)
            .finish_canceled(true)
            .distribution(Distribution::Exponential)
            .rate_limit(90, 80)
            .patience(secs(2))
            .deadline(secs(3))
            .processes(4)
            .worker_pool(5)
            .cache(true);
        assert_eq!(scenario, expected);
    }
}

#[test]
fn idle_servers_have_the_configured_latency_percentiles() {
    let simulation = Simulation::new().servers(2).rate(100.0).utilization(0.05).timeout(secs(1));
    let simulation =
        simulation.latency(millis(20), millis(400)).fault(FaultKind::Slow { factor: 1.0 });

    let latencies = Arc::new(Mutex::new(Vec::new()));
    let summary = simulation.run(0..4, |cluster| {
        let latencies = Arc::clone(&latencies);
        async move |call| {
            let start = Instant::now();
            let is_ok = attempt(&cluster, call).await;
            latencies.lock().push(start.elapsed());
            is_ok
        }
    });

    let mut latencies = latencies.lock();
    latencies.sort();
    let p50 = latencies[latencies.len() / 2];
    let p99 = latencies[latencies.len() * 99 / 100];
    assert!(p50.abs_diff(millis(20)) <= millis(1), "{p50:?}");
    assert!(p99.abs_diff(millis(400)) <= millis(40), "{p99:?}");
    assert!(summary.unwrap().client().p99_latency.abs_diff(p99) <= millis(1));
}

#[test]
fn each_simulated_process_has_its_own_client() {
    let scenario = outage(1, all_servers(FaultKind::Down)).client_start(TROUBLE.start).processes(7);
    let gives_up_at_first_failure = |cluster: Cluster| {
        assert_eq!(cluster.processes(), 7);
        breaker(cluster, secs(1000))
    };
    assert_eq!(scenario.run(gives_up_at_first_failure).unwrap().client().attempts, 7);
}

#[test]
fn property_checks_still_tell_good_clients_from_bad_ones_with_many_processes() {
    let retries = Policy::builder()
        .timeout(secs(30))
        .attempt_timeout(secs(1))
        .retry(Retry::default())
        .idempotent();
    let cases = [
        (FaultKind::Crash, Property::Amplification, retries.clone()),
        (FaultKind::Hang, Property::FailFast, retries.breaker(CircuitBreaker::builder())),
    ];

    for (kind, property, policy) in cases {
        let scenario = outage(1, all_servers(kind)).rate(60.0).processes(10);
        let report = scenario.run(|cluster| {
            let policy = policy.clone().build().unwrap();
            async move |call| policy.call_async(|_| cluster.call(call)).await.is_ok()
        });
        assert_holds(&report.unwrap(), property);
        assert_violates(&scenario.run(three_attempts).unwrap(), property);
    }
}
