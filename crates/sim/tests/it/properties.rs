//! Tests that the simulator's properties tell bad clients from good ones, and when a property is
//! excused or not checked.

use std::time::Duration;

use voussoir_sim::{
    Call, CallKind, Cluster, Excuse, Fault, FaultKind, Neighbor, Property, Scenario, ServerBulkhead,
};

use crate::common::*;

#[track_caller]
fn assert_tells_apart<B, G>(
    property: Property,
    scenario: &Scenario,
    bad: impl Fn(Cluster) -> B + Sync,
    good: impl Fn(Cluster) -> G + Sync,
) where
    B: AsyncFn(Call) -> bool + 'static,
    G: AsyncFn(Call) -> bool + 'static,
{
    assert_violates(&scenario.run(bad).unwrap(), property);
    assert_holds(&scenario.run(good).unwrap(), property);
}

/// Returns a client that tries the servers in the order of their ids, so that the first server gets
/// all calls while it works.
fn first_that_works(cluster: Cluster) -> impl AsyncFn(Call) -> bool {
    async move |call| {
        for server in cluster.servers() {
            if tokio::time::timeout(cluster.timeout(), server.call(call)).await == Ok(Ok(())) {
                return true;
            }
        }
        false
    }
}

#[test]
fn a_breaker_that_opens_for_a_few_errors_violates_the_no_harm_property() {
    let scenario = outage(1, all_servers(SOME_ERRORS));
    assert_tells_apart(Property::NoHarm, &scenario, |it| breaker(it, secs(2)), one_attempt);
}

#[test]
fn a_breaker_that_stays_open_violates_recovery() {
    let scenario = outage(1, all_servers(FaultKind::Down));
    let stays_open = |cluster| breaker(cluster, secs(60));
    assert_tells_apart(Property::Recovery, &scenario, stays_open, |it| breaker(it, secs(5)));
}

#[test]
fn a_breaker_that_another_clients_errors_can_open_violates_the_isolation_property() {
    let scenario = Scenario::new().rate(20.0).neighbor(Neighbor::new(CallKind::ErrorPage, TROUBLE));
    assert_tells_apart(Property::Isolation, &scenario, |it| breaker(it, secs(1)), one_attempt);
}

#[test]
fn isolation_from_a_client_that_overloads_the_server_needs_a_per_account_bulkhead() {
    // The neighbor alone sends three times as much work as the server can handle.
    let neighbor = Neighbor::new(CallKind::Heavy, secs(5)..secs(15)).cost(4.0).rate(150.0);

    for finish_canceled in [false, true] {
        let servers =
            Scenario::new().queue(100).finish_canceled(finish_canceled).observe_for(secs(1));
        let run = |servers: Scenario| servers.neighbor(neighbor).run(one_attempt).unwrap();

        assert_violates(&run(servers.clone()), Property::Isolation);
        assert_violates(
            &run(servers.clone().bulkhead(ServerBulkhead::Unkeyed)),
            Property::Isolation,
        );

        let fair = run(servers.bulkhead(ServerBulkhead::ByAccount));
        assert_holds(&fair, Property::Isolation);
        assert_eq!(fair.client().failed, 0, "{fair}");
    }
}

#[test]
fn a_client_without_retries_violates_the_failover_property() {
    let scenario = outage(3, first_server(FaultKind::Down));
    assert_tells_apart(Property::Failover, &scenario, round_robin, first_that_works);
}

#[test]
fn round_robin_does_not_avoid_a_broken_server() {
    let scenario = outage(3, first_server(FaultKind::Crash));
    assert_tells_apart(Property::Avoidance, &scenario, round_robin, first_that_works);
}

#[test]
fn a_timeout_without_a_breaker_violates_the_fail_fast_property() {
    let scenario = outage(1, all_servers(FaultKind::Hang));
    assert_tells_apart(Property::FailFast, &scenario, one_attempt, |it| breaker(it, secs(5)));
}

#[test]
fn retries_without_a_budget_violate_the_amplification_property() {
    let scenario = outage(1, all_servers(FaultKind::Crash));
    assert_tells_apart(Property::Amplification, &scenario, three_attempts, one_attempt);
}

#[test]
fn retrying_a_post_violates_at_most_once_unless_the_server_refused_the_call() {
    let scenario = outage(3, first_server(FaultKind::Crash))
        .fault(Fault::new(FaultKind::Down, TROUBLE).on(1..2))
        .calls([CallKind::Post]);
    let after_refusals = |cluster: Cluster| {
        async move |call| loop {
            match cluster.call(call).await {
                Err(error) if error.is_refusal() => {}
                result => return result.is_ok(),
            }
        }
    };
    assert_tells_apart(Property::AtMostOnce, &scenario, three_attempts, after_refusals);
}

#[test]
fn scenario_allow_turns_off_the_check_of_a_property() {
    let scenario = outage(1, all_servers(FaultKind::Crash));
    assert!(scenario.check(three_attempts).is_err());
    scenario.allow(Property::Amplification).check(three_attempts).unwrap();
}

#[test]
fn the_no_harm_property_tolerates_failures_just_after_a_total_outage() {
    // The breaker opens at 5 s and stays open for 14 s, so its first probe comes 4 s after the
    // fault ends.
    let fault = Fault::new(FaultKind::Down, secs(5)..secs(15));
    let report = outage(1, fault).rate(100.0).run(|cluster| breaker(cluster, secs(14))).unwrap();

    let check = check_of(&report, Property::NoHarm).unwrap();
    assert!(report.client().failed as f64 > check.allowed, "{report}");
    assert_holds(&report, Property::NoHarm);
}

#[test]
fn the_failover_property_is_not_checked_if_no_retry_could_help() {
    let applies = |scenario: Scenario| {
        check_of(&scenario.run(round_robin).unwrap(), Property::Failover).is_some()
    };
    let hang = outage(3, first_server(FaultKind::Hang));

    assert!(applies(hang.clone()));
    assert!(!applies(hang.clone().patience(Duration::from_millis(500))));
    assert!(!applies(hang.workers(1).service_time(Duration::from_millis(80))));
    assert!(!applies(outage(3, first_server(FaultKind::BrokenBody))));
}

#[test]
fn a_failover_that_overloads_the_last_server_is_excused_from_the_no_harm_property() {
    let fails_over = |cluster: Cluster| {
        async move |call| {
            let result = tokio::time::timeout(cluster.timeout(), cluster.call(call)).await;
            match result {
                Ok(Err(_)) => first_that_works(cluster.clone())(call).await,
                result => result.is_ok(),
            }
        }
    };
    let scenario = outage(2, first_server(FaultKind::Down))
        .workers(1)
        .service_time(Duration::from_millis(80))
        .finish_canceled(true);

    let check = check_of(&scenario.run(fails_over).unwrap(), Property::NoHarm).unwrap();
    assert_eq!(check.excuse, Some(Excuse::Cascade));
    assert!(!check.is_violation());
}

#[test]
fn slow_recovery_from_a_backlog_of_canceled_calls_is_excused_unless_the_client_retries() {
    let scenario = outage(1, all_servers(FaultKind::Pause)).workers(2).finish_canceled(true);
    let excuse = |report| check_of(&report, Property::Recovery).unwrap().excuse;

    assert_eq!(excuse(scenario.run(one_attempt).unwrap()), Some(Excuse::Backlog));
    // With retries, the queue grows longer than in the simulator's baseline run, so the slow
    // recovery now counts as the client's fault.
    assert_violates(&scenario.run(three_attempts).unwrap(), Property::Recovery);
}

#[test]
fn failover_and_avoidance_are_not_checked_for_a_client_that_does_not_choose_servers() {
    let report = outage(3, first_server(FaultKind::Crash)).run(|cluster| {
        assert!(format!("{cluster:?}").contains("servers"), "printing them is no choice");
        one_attempt(cluster)
    });
    let report = report.unwrap();

    assert_eq!(check_of(&report, Property::Failover), None);
    assert_eq!(check_of(&report, Property::Avoidance), None);
}

#[test]
fn a_standby_server_gets_calls_only_from_a_client_that_picks_servers_itself() {
    let scenario = outage(2, first_server(FaultKind::Down)).standby([1]);
    let report = scenario.run(first_that_works).unwrap();
    assert_holds(&report, Property::Failover);

    let alone = outage(1, all_servers(FaultKind::Down)).run(one_attempt).unwrap().client();
    assert_eq!(report.baseline(), alone);
    assert_eq!(scenario.run(one_attempt).unwrap().client(), alone);
}

#[test]
fn the_fail_fast_and_avoidance_properties_are_not_checked_for_a_very_short_fault() {
    let hang = Fault::new(FaultKind::Hang, secs(5)..secs(6));
    for (fault, property) in
        [(hang.clone(), Property::FailFast), (hang.on(0..1), Property::Avoidance)]
    {
        assert_eq!(check_of(&outage(2, fault).run(round_robin).unwrap(), property), None);
    }
}
