//! Policies by name.

use std::thread;

use voussoir_breaker::{CircuitBreaker, ManualClock, Policy, PolicyRegistry};

use crate::common::SECOND;

fn registry(max_names: usize) -> (PolicyRegistry, ManualClock) {
    let clock = ManualClock::new();
    let breaker = CircuitBreaker::builder().consecutive_failures(1).open_for(3_600 * SECOND);
    (
        PolicyRegistry::new(Policy::builder().breaker(breaker).clock(&clock), max_names).unwrap(),
        clock,
    )
}

/// Makes a call that fails, and returns whether it was admitted.
fn fail(policy: &Policy) -> bool {
    policy.call(|_| Err::<(), _>(())).unwrap_err().into_inner().is_some()
}

#[test]
fn names_beyond_the_limit_share_nothing_and_later_replace_idle_ones() {
    let (hosts, clock) = registry(2);
    drop([hosts.get("a"), hosts.get("b")]);
    clock.advance(59 * SECOND);
    assert_eq!(["c", "d", "c"].map(|name| fail(&hosts.get(name))), [true; 3]);
    clock.advance(SECOND);
    assert_eq!(["c", "d", "c"].map(|name| fail(&hosts.get(name))), [true, true, false]);
}

#[test]
fn a_flood_of_names_drops_no_open_breaker_and_no_policy_in_use() {
    let (hosts, clock) = registry(10);
    let in_use = hosts.get("in use");
    fail(&hosts.get("open"));
    for name in 0..1_000 {
        clock.advance(SECOND);
        hosts.get(&name.to_string());
    }
    fail(&in_use);
    assert_eq!(["open", "in use"].map(|name| fail(&hosts.get(name))), [false; 2]);
}

#[test]
fn threads_that_ask_at_once_get_the_same_policy() {
    let (hosts, _) = registry(500);
    let get_all = || (0..500).map(|name| hosts.get(&name.to_string())).collect::<Vec<_>>();
    let policies = thread::scope(|scope| {
        [(); 4].map(|()| scope.spawn(get_all)).map(|thread| thread.join().unwrap())
    });
    assert_eq!(policies.iter().flatten().filter(|policy| fail(policy)).count(), 500);
}
