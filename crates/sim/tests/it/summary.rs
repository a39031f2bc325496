//! Tests the simulation's results. A summary shows how a client does against the baseline, and what
//! was tested. A comparison shows the same for two clients.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use voussoir_sim::{Call, CallKind, Cluster, FaultKind, Property, Scenario, Simulation, Summary};

use crate::common::*;

fn occasional_errors() -> Simulation {
    Simulation::new()
        .servers(1)
        .rate(1.0)
        .utilization(0.1)
        .calls([CallKind::Get])
        .fault(SOME_ERRORS)
}

/// Returns a client that makes one attempt per call, and does not answer until `latency` has
/// passed.
fn slow(cluster: Cluster, latency: Duration) -> impl AsyncFn(Call) -> bool {
    async move |call| {
        let end = Instant::now() + latency;
        let is_ok = attempt(&cluster, call).await;
        sleep_until(end).await;
        is_ok
    }
}

#[test]
fn a_success_after_the_deadline_counts_as_a_failure() {
    let new = || Scenario::new().rate(2.0);
    for (scenario, latency, is_late) in [
        (new(), secs(10), false),
        (new(), millis(10_001), true),
        (new().timeout(secs(2)), secs(20), false),
        (new().deadline(secs(2)), secs(3), true),
        (new().deadline(Duration::MAX), secs(60), false),
        (new().patience(secs(61)), secs(60), false),
        (new().worker_pool(100), secs(60), false),
    ] {
        let report = scenario.run(|cluster| slow(cluster, latency)).unwrap();
        let totals = report.client();
        assert_eq!(totals.failed, if is_late { totals.calls } else { 0 }, "{report}");
        assert_eq!(report.to_string().contains("after the caller's `deadline`"), is_late);
        assert_eq!(report.violations().next().is_some(), is_late);
    }
}

#[test]
fn a_summary_adds_up_the_reports_of_several_scenarios() {
    let reports = [FaultKind::Hang, FaultKind::Down]
        .map(|kind| outage(1, all_servers(kind)).seed(7).run(one_attempt).unwrap());
    let [hang, down] = [reports[0].client(), reports[1].client()];
    let summary = Summary::from_iter(reports);

    assert_eq!(summary.client().failed, hang.failed + down.failed);
    assert_eq!(summary.client().p99_latency, secs(1));
    assert_eq!(summary.violating_seeds(), [7]);

    let counts =
        |property| (summary.property(property).applied, summary.property(property).violated);
    assert_eq!(counts(Property::NoHarm), (2, 0));
    assert_eq!(counts(Property::FailFast), (1, 1));
    assert_eq!(counts(Property::AtMostOnce), (0, 0));
}

#[test]
fn a_client_with_only_a_timeout_gets_the_same_results_as_the_baseline_client() {
    let summary =
        Simulation::new().utilization(0.9).all_ingredients().run(0..4, one_attempt).unwrap();
    assert_eq!(summary.client(), summary.baseline());
    assert!(summary.to_string().contains("is NO BETTER than the baseline"), "{summary}");
}

#[test]
fn a_summary_says_what_was_not_tested() {
    let text = Scenario::new()
        .rate(1.0)
        .allow(Property::Recovery)
        .check(three_attempts)
        .unwrap()
        .to_string();
    for gap in [
        "never retried",
        "no outage was tested",
        "Recovery       not tested: skipped",
        "FailFast       not tested: needs",
    ] {
        assert!(text.contains(gap), "{text}");
    }

    let text = outage(1, all_servers(SOME_ERRORS)).check(three_attempts).unwrap().to_string();
    assert!(text.contains("is BETTER") && !text.contains("note:"), "{text}");
}

#[test]
fn a_comparison_runs_all_seeds_for_both_clients_even_if_a_property_is_violated() {
    let simulation = occasional_errors();
    let stays_open = |cluster| breaker(cluster, secs(60));
    let comparison = simulation.compare(0..2, one_attempt, stays_open).unwrap();

    assert_eq!(comparison.current(), &simulation.check(0..2, one_attempt).unwrap());
    assert_eq!(comparison.proposed(), &simulation.run(0..2, stays_open).unwrap());
    assert_eq!(comparison.proposed().violating_seeds(), [0, 1]);
}

#[test]
fn a_comparison_says_which_client_is_better() {
    let scenario = outage(1, all_servers(SOME_ERRORS));
    for (comparison, verdict, better, worse) in [
        (scenario.compare(one_attempt, three_attempts), "is BETTER", 1, 0),
        (scenario.compare(three_attempts, one_attempt), "is WORSE", 0, 1),
        (scenario.compare(one_attempt, one_attempt), "is NO BETTER", 0, 0),
    ] {
        let comparison = comparison.unwrap();
        assert!(comparison.to_string().contains(verdict), "{comparison}");
        assert_eq!(
            (comparison.better_seeds().len(), comparison.worse_seeds().len()),
            (better, worse)
        );
    }
}
