//! An error says what is wrong, and what to do next.

use voussoir_sim::{CallKind, FaultKind, Neighbor, Scenario, Simulation};

use crate::common::*;

#[test]
fn a_failed_simulation_check_says_how_to_replay_the_failing_seed() {
    let simulation = Simulation::new().servers(1).rate(10.0).fault(FaultKind::Crash);
    let error = simulation.check(2..5, three_attempts).unwrap_err();

    assert!(error.to_string().ends_with("pass `[2]` to `Simulation::check`"), "{error}");
    assert_eq!(simulation.check([2], three_attempts), Err(error));
}

#[test]
fn the_error_of_a_handwritten_scenario_does_not_suggest_replaying_a_seed() {
    let error = outage(1, all_servers(FaultKind::Crash)).check(three_attempts).unwrap_err();
    assert!(!error.to_string().contains("replay"), "{error}");
}

#[test]
fn an_invalid_scenario_says_which_number_is_wrong() {
    let neighbor = Neighbor::new(CallKind::ErrorPage, TROUBLE);
    let cases = [
        (
            outage(1, all_servers(FaultKind::Slow { factor: 0.5 })),
            "invalid fault factor 0.5: expected 1.0 to 1000.0",
        ),
        (
            outage(1, all_servers(FaultKind::SharedLimit { share: 50.0 })),
            "invalid fault share 50.0: expected 0.001 to 1.0",
        ),
        (
            Scenario::new().neighbor(neighbor.rate(0.0)),
            "invalid neighbor rate 0.0: expected 0.001 to 100000.0",
        ),
        (
            outage(1, all_servers(FaultKind::Down)).client_start(secs(60)),
            "invalid client_start 60s: expected at most 35s, when the trouble ends",
        ),
        (Scenario::new().workers(0), "invalid workers 0: expected 1 to 100000"),
    ];
    for (scenario, message) in cases {
        assert_eq!(scenario.run(one_attempt).unwrap_err().to_string(), message);
    }
}

#[test]
fn a_service_time_above_the_timeout_is_a_configuration_error() {
    let simulation = Simulation::new().rate(1.0).service_time(secs(5)).timeout(secs(1));
    let error = simulation.check([3], |_| async |_| false).unwrap_err();
    assert_eq!(error.to_string(), "invalid service_time 5s: expected less than the timeout of 1s");
}
