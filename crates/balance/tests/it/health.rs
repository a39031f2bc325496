//! Which backends get calls: health checks, panic mode, manual control, priorities, and zones.

use voussoir_balance::{Algorithm, Backend, Balancer, EjectionPolicy, Outcome};

use crate::common::{available, builder, check, observed, picked, weighted};

#[test]
fn only_consecutive_checks_change_the_health() {
    let balancer = builder(Algorithm::RoundRobin, 2).build().expect("valid");
    for (checks, expected) in [
        ("FFSFF", "01"), // never three failures in a row
        ("F", "1"),
        ("FSFS", "1"), // never two successes in a row
        ("S", "01"),
        ("FF", "01"),
    ] {
        check(&balancer, "0", checks);
        assert_eq!(available(&balancer), expected, "after {checks}");
    }
    for outcome in [Outcome::Refused, Outcome::Ignored, Outcome::TimedOut] {
        assert_eq!(available(&balancer), "01", "before {outcome:?}");
        balancer.report("0", outcome).expect("known id");
    }
    assert_eq!(available(&balancer), "1", "a timeout is the third failure");
}

/// One client whose requests fail must not turn the service off.
#[test]
fn unhealthy_backends_get_calls_if_no_backend_is_healthy() {
    let (builder, _, events) = observed(3);
    let policy = EjectionPolicy::default().window(1).max_share(1.0);
    let balancer = builder.ejection(policy).build().expect("valid");
    check(&balancer, "0", "FFF");
    for _ in 0..2 {
        balancer.pick().expect("never refuses because of failures").failure();
    }
    assert_eq!((available(&balancer).as_str(), !balancer.is_healthy()), ("012", true));
    assert!(!balancer.is_healthy());
    check(&balancer, "0", "SS");
    assert_eq!((available(&balancer).as_str(), !balancer.is_healthy()), ("0", false));
    assert!(balancer.is_healthy());
    for id in ["0", "1", "2"] {
        balancer.drain(id).expect("known id");
    }
    assert!(!balancer.is_healthy());
    let panics: Vec<_> =
        events.take().into_iter().filter(|event| event.contains("health")).collect();
    let expected = [
        "too few backends are healthy, so unhealthy ones get calls, too",
        "only healthy backends get calls again",
    ];
    assert!(expected.iter().all(|event| panics.iter().any(|panic| panic == event)), "{panics:?}");
}

#[test]
fn health_is_ignored_below_the_panic_threshold() {
    let balancer = builder(Algorithm::RoundRobin, 4).panic_below(0.5).build().expect("valid");
    check(&balancer, "0", "FFF");
    check(&balancer, "1", "FFF");
    assert_eq!((available(&balancer).as_str(), !balancer.is_healthy()), ("23", false));
    check(&balancer, "2", "FFF");
    assert_eq!((available(&balancer).as_str(), !balancer.is_healthy()), ("0123", true));
    balancer.drain("2").expect("known id");
    balancer.drain("0").expect("known id");
    assert_eq!(available(&balancer), "3", "draining backends do not count");
    check(&balancer, "3", "FFF");
    assert_eq!(available(&balancer), "13");
}

#[test]
fn a_draining_backend_gets_no_calls_and_becomes_idle() {
    let balancer = builder(Algorithm::RoundRobin, 2).build().expect("valid");
    let call = balancer.pick().expect("0 is available");
    balancer.drain("0").expect("known id");
    check(&balancer, "0", "FFFSS");
    assert_eq!(picked(&balancer, 3), "111");
    assert!(!crate::common::is_idle(&balancer, "0"));
    call.success();
    assert!(crate::common::is_idle(&balancer, "0"));
    balancer.undrain("0").expect("known id");
    assert_eq!(available(&balancer), "01");
}

/// The closure runs after the pick has looked at the health of the backends.
#[test]
fn a_backend_that_is_drained_during_a_pick_gets_no_call() {
    for algorithm in Algorithm::ALL {
        let balancer = builder(algorithm, 3).build().expect("valid");
        let pick = balancer.pick_if(|backend| {
            balancer.drain(backend.id()).expect("known id");
            assert!(crate::common::is_idle(&balancer, backend.id()), "it may be stopped now");
            true
        });
        let picked = pick.map(|pick| pick.id().to_owned());
        let drained = balancer.backends().into_iter().filter(|backend| backend.draining);
        let drained: Vec<_> = drained.map(|backend| backend.id.to_string()).collect();
        assert!(picked.is_err() && drained.len() == 3, "{algorithm}: {picked:?}, {drained:?}");
    }
}

#[test]
fn a_backend_with_weight_0_gets_no_calls() {
    for algorithm in Algorithm::ALL {
        let balancer = builder(algorithm, 3).build().expect("valid");
        balancer.insert(Backend::new("1", 1).with_weight(0));
        assert!(!picked(&balancer, 30).contains('1'), "{algorithm}");
        balancer.insert(Backend::new("1", 1).with_weight(u32::MAX));
        let held: Vec<_> = (0..60).map(|_| balancer.pick().expect("a backend")).collect();
        assert!(held.iter().any(|pick| pick.id() == "1"), "{algorithm}");
    }
}

#[test]
fn the_next_priority_takes_over_if_none_is_available() {
    let priorities = [0, 0, 1, 1, 2].into_iter().enumerate();
    let backends = priorities
        .map(|(index, priority)| Backend::new(index.to_string(), index).with_priority(priority));
    let builder = Balancer::builder(Algorithm::RoundRobin).backends(backends);
    let balancer = builder.build().expect("valid");
    assert_eq!(picked(&balancer, 4), "0101");
    assert_eq!(
        balancer.pick_if(|other| !["0", "1"].contains(&other.id())).expect("priority 1").id(),
        "2"
    );
    check(&balancer, "0", "FFF");
    assert_eq!(picked(&balancer, 2), "11");
    check(&balancer, "1", "FFF");
    assert_eq!(picked(&balancer, 4), "2323");
}

#[test]
fn other_zones_get_calls_if_none_is_available_in_the_own_zone() {
    let zones = ["here", "there", "here", "there"].into_iter().enumerate();
    let backends =
        zones.map(|(index, zone)| Backend::new(index.to_string(), index).with_zone(zone));
    let builder = Balancer::builder(Algorithm::RoundRobin).zone("here");
    let balancer = builder.backends(backends).build().expect("valid");
    assert_eq!(picked(&balancer, 4), "0202");
    assert_eq!(
        balancer.pick_if(|other| !["0", "2"].contains(&other.id())).expect("the other zone").id(),
        "1"
    );
    check(&balancer, "0", "FFF");
    check(&balancer, "2", "FFF");
    assert_eq!(picked(&balancer, 4), "1313");
}

#[test]
fn standby_backends_serve_before_unhealthy_ones() {
    let backends = weighted(&[1, 1]).chain([Backend::new("2", 2).with_priority(1)]);
    let balancer = Balancer::builder(Algorithm::RoundRobin).backends(backends).build();
    let balancer = balancer.expect("valid");
    check(&balancer, "0", "FFF");
    check(&balancer, "1", "FFF");
    assert_eq!(picked(&balancer, 2), "22");
}

#[test]
fn a_new_balancer_inherits_what_the_old_one_knows() {
    let policy = EjectionPolicy::default().window(1);
    let build = |backends| {
        builder(Algorithm::RoundRobin, backends).ejection(policy).build().expect("valid")
    };
    let old = build(4);
    check(&old, "0", "FFF");
    old.drain("1").expect("known id");
    old.pick_if(|other| other.id() != "3").expect("healthy").failure();
    assert_eq!(available(&old), "3");

    let new = build(5);
    new.inherit(&old);
    assert_eq!(available(&new), "34", "the backend 4 is new");
    new.inherit(&new);
    check(&new, "0", "SS");
    new.undrain("1").expect("known id");
    assert_eq!(available(&new), "0134");
}
