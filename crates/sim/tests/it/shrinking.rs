//! When a search finds a violation, it shrinks the scenario to a simple one that still violates the
//! property.

use voussoir_sim::{CallKind, CheckError, FaultKind, Ingredient, Property, Report, Simulation};

use crate::common::*;

/// Returns a simulation with one server that crashes. It allows violations of every property except
/// `Amplification`, which the client `three_attempts` violates.
fn crashes() -> Simulation {
    let simulation = Simulation::new().servers(1).rate(10.0).fault(FaultKind::Crash);
    let others = Property::ALL.iter().filter(|&&property| property != Property::Amplification);
    others.fold(simulation, |simulation, &property| simulation.allow(property))
}

fn violation(simulation: &Simulation) -> Report {
    match simulation.check(0..5, three_attempts) {
        Err(CheckError::Violation(report)) => *report,
        other => panic!("expected a violation, got {other:?}"),
    }
}

#[test]
fn shrinking_removes_the_parts_of_a_scenario_that_the_violation_does_not_need() {
    let simulation = [Ingredient::SlowStart, Ingredient::Membership, Ingredient::Grpc]
        .into_iter()
        .fold(crashes(), |simulation, ingredient| simulation.ingredient(ingredient, 0.999));
    let report = violation(&simulation);

    let before = simulation.scenario(0).unwrap().to_string();
    let after = report.scenario().to_string();
    for needless in ["warm-up", "changes", "gRPC"] {
        assert!(before.contains(needless) && !after.contains(needless), "{before}\n{after}");
    }
    for simple in ["uniform, unbounded queue;", "/s get,", "crash"] {
        assert!(after.contains(simple), "{after}");
    }

    assert_violates(&report, Property::Amplification);
    assert_eq!(report.scenario().run(three_attempts).unwrap(), report);
}

#[test]
fn shrinking_keeps_the_options_that_the_user_has_set_explicitly() {
    let simulation =
        crashes().calls([CallKind::Upload]).utilization(0.5).ingredient(Ingredient::Grpc, 1.0);
    let scenario = violation(&simulation).scenario().to_string();
    assert!(scenario.contains("10.0/s upload as gRPC, utilization 50%"), "{scenario}");

    let simulation = crashes()
        .queue(7)
        .finish_canceled(true)
        .latency(millis(10), millis(40))
        .patience(secs(2))
        .rate_limit(90, 80);
    let scenario = violation(&simulation).scenario().to_string();
    for fact in ["queue 7", "finish canceled", "p99 = 4.0 x p50", "patience 2000 ms", "grants 80/s"]
    {
        assert!(scenario.contains(fact), "{scenario}");
    }
}

#[test]
fn check_returns_ok_if_no_seed_violates_a_property() {
    crashes().check(0..2, one_attempt).unwrap();
}

#[test]
fn the_debug_output_of_a_violation_error_shows_the_report() {
    let report = outage(1, all_servers(FaultKind::Crash)).run(three_attempts).unwrap();
    let text = format!("{:?}", CheckError::Violation(Box::new(report)));

    let timeline = text.lines().find(|line| line.starts_with("baseline")).unwrap();
    assert!(
        timeline.contains("#########################") && timeline.ends_with("....."),
        "{text}"
    );
    assert!(text.contains("\nviolated: Amplification"), "{text}");
}
