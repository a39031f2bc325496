//! Balancers with so many backends that a new value or a failed call does not visit all of them.

use std::sync::Arc;
use std::time::Duration;

use test_support::sample;
use voussoir_balance::{Algorithm, Backend, Balancer};
use voussoir_core::ManualClock;

use crate::common::{builder, eject, observed, pick_at};

#[test]
fn each_kind_of_pick_sees_a_new_value_at_once() {
    let (builder, _clock, _events) = observed(100);
    let balancer = builder.build().unwrap();
    for round in 1..3 {
        for index in 0..100 {
            let id = index.to_string();
            let value = 1000 * round + index;
            balancer.insert(Backend::new(&id, value));

            let by_value = balancer.pick_if(|backend| *backend.value() == value);
            for pick in [by_value, balancer.pick_sticky(&id), balancer.pick_ordered([&id])] {
                let pick = pick.unwrap();
                assert_eq!((pick.id(), *pick.value()), (&*id, value));
                pick.success();
            }
        }

        let mut values: Vec<_> = (0..100).map(|_| value_of_next(&balancer)).collect();
        values.sort_unstable();
        assert_eq!(values, (1000 * round..1000 * round + 100).collect::<Vec<_>>());
    }
}

fn value_of_next(balancer: &Balancer<usize>) -> usize {
    let pick = balancer.pick().unwrap();
    let value = *pick.value();
    pick.success();
    value
}

#[test]
fn a_replaced_value_is_dropped_by_a_pick_after_100_ms() {
    let clock = ManualClock::new();
    let old = Arc::new(());
    let backends = (0..100).map(|id| Backend::new(id.to_string(), Arc::clone(&old)));
    let balancer = Balancer::builder(Algorithm::Random).backends(backends);
    let balancer = balancer.clock(&clock).build().unwrap();

    for id in 0..100 {
        balancer.insert(Backend::new(id.to_string(), Arc::default()));
    }
    clock.advance(Duration::from_millis(100));
    balancer.pick().unwrap().success();
    assert_eq!(Arc::strong_count(&old), 1);
}

#[test]
fn a_new_weight_takes_effect_at_once() {
    let balancer = builder(Algorithm::RoundRobin, 100).build().unwrap();
    balancer.insert(Backend::new("7", 7).with_weight(0));
    assert!(balancer.pick_sticky("7").is_err());
}

/// A backend is only ejected while another one works, so the search has to find that one.
#[test]
fn a_single_working_backend_keeps_an_outage_from_being_total() {
    for working in sample([0, 499, 999]) {
        let (builder, _clock, events) = observed(1000);
        let balancer = builder.build().unwrap();
        for _ in 0..8000 {
            let pick = balancer.pick().unwrap();
            if *pick.value() == working { pick.success() } else { pick.failure() }
        }

        let events = events.take();
        assert!(events.iter().all(|event| event.contains("ejected")), "{events:?}");
        assert!(balancer.backends()[working].available);
        assert!(!events.is_empty());
    }
}

#[test]
fn nobody_is_ejected_if_all_backends_fail_alike() {
    let (builder, _clock, _events) = observed(1000);
    let balancer = builder.build().unwrap();
    for _ in 0..20_000 {
        balancer.pick().unwrap().failure();
    }
    assert!(balancer.backends().iter().all(|backend| !backend.ejected));
}

#[test]
fn a_backend_that_was_added_again_is_not_blamed_for_old_calls() {
    let (builder, _clock, _events) = observed(100);
    let balancer = builder.build().unwrap();
    let old_calls: Vec<_> = (0..10).map(|_| pick_at(&balancer, "7")).collect();

    balancer.remove("7").unwrap();
    balancer.insert(Backend::new("7", 7));
    drop(old_calls);
    eject(&balancer, "8");

    let ejected = balancer.backends().into_iter().filter(|backend| backend.ejected);
    assert_eq!(ejected.map(|backend| backend.id.to_string()).collect::<Vec<_>>(), ["8"]);
}

#[test]
fn pick_if_never_returns_a_value_that_it_would_reject() {
    let balancer = builder(Algorithm::RoundRobin, 100).build().unwrap();

    // The closure stands in for another thread, which inserts just after a value was accepted.
    let pick = balancer.pick_if(|backend| {
        if backend.id() == "7" {
            balancer.insert(Backend::new("7", 1007));
        }
        *backend.value() == 7
    });
    assert!(pick.is_err() || pick.is_ok_and(|pick| *pick.value() == 7));
}

/// The standbys keep their low success rates from the outage, because they get no more calls.
#[test]
fn one_dead_backend_after_an_outage_sends_no_calls_to_standbys() {
    for mains in [0..3, 500..503, 997..1000] {
        let backends = (0..1000).map(|index| {
            let priority = u8::from(!mains.contains(&index));
            Backend::new(format!("{index:03}"), index).with_priority(priority)
        });
        let balancer = Balancer::builder(Algorithm::RoundRobin).backends(backends);
        let balancer = balancer.clock(&ManualClock::new()).build().unwrap();

        for id in (0..1000).map(|index| format!("{index:03}")).cycle().take(8000) {
            balancer.pick_sticky(&id).unwrap().failure();
        }
        for index in mains.clone().cycle().take(100) {
            balancer.pick_sticky(&format!("{index:03}")).unwrap().success();
        }

        for _ in 0..50 {
            let pick = balancer.pick().unwrap();
            assert!(mains.contains(pick.value()), "{mains:?}: {pick:?}");
            if *pick.value() == mains.start { pick.failure() } else { pick.success() }
        }
        assert!(balancer.pick_sticky(&format!("{:03}", mains.start)).is_err(), "{mains:?}");
    }
}
