//! A seed gives the same result every time, whichever thread or runtime runs it.

use std::time::Duration;

use voussoir_breaker::{Backoff, CircuitBreaker, Policy, Retry};
use voussoir_sim::{Report, Simulation};

/// Runs the seed's scenario with a client that depends on randomness (jitter) and on time (a
/// sliding window).
fn play(seed: u64) -> Report {
    let scenario = Simulation::new().rate(1.0).all_ingredients().scenario(seed).unwrap();
    let report = scenario.run(|cluster| {
        let policy = Policy::builder()
            .timeout(Duration::from_secs(30))
            .attempt_timeout(cluster.timeout())
            .retry(Retry::new(Backoff::exponential(Duration::from_millis(50)).jitter()))
            .idempotent()
            .breaker(CircuitBreaker::builder().failure_rate(0.5))
            .build()
            .unwrap();
        async move |call| policy.call_async(|_| cluster.call(call)).await.is_ok()
    });
    report.unwrap()
}

#[test]
fn a_seed_gives_the_same_report_each_time() {
    let mut retries = 0;
    for seed in 0..4 {
        let report = play(seed);
        retries += report.client().attempts.saturating_sub(report.client().calls);
        assert_eq!(report, play(seed));
    }
    assert!(retries > 0, "without retries, the jitter is not tested");
}

#[tokio::test]
async fn a_simulation_gives_the_same_report_inside_and_outside_a_tokio_runtime() {
    assert_eq!(play(1), std::thread::spawn(|| play(1)).join().unwrap());
}

/// Lists of seeds, such as `KNOWN_SEEDS` in `examples/simulate.rs`, rely on each seed always
/// producing the same scenario. If you change this test, update those lists, too.
#[test]
fn a_known_seed_generates_the_same_scenario_as_in_earlier_versions() {
    assert_eq!(
        Simulation::new().scenario(166).unwrap().to_string(),
        "seed 166; servers: 20 x 1 workers, 200 ms exponential, queue 8, finish canceled calls; \
         traffic: 7.5/s get+stream, utilization 8%, timeout 1 s; trouble: hang on #2 to #10 from \
         80.9 to 136.0 s"
    );
}
