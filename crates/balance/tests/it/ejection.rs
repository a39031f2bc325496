//! Failing calls take a backend out of service for a while.

use std::time::Duration;

use voussoir_balance::{Algorithm, Backend, Balancer, EjectionPolicy, Outcome, Pick};
use voussoir_core::{ManualClock, Nanos};

use crate::common::{available, builder, observed, picked};

fn policy() -> EjectionPolicy {
    EjectionPolicy::default().window(8).max_share(0.1)
}

fn call(balancer: &Balancer<usize>, id: &str, outcomes: &[Outcome]) {
    for outcome in outcomes {
        balancer.pick_ordered([id]).expect("available").finish(*outcome);
    }
}

const FAILURES: &[Outcome] =
    &[Outcome::Failure, Outcome::TimedOut, Outcome::Failure, Outcome::Failure];

#[test]
fn a_backend_is_ejected_if_half_of_its_calls_fail() {
    use Outcome::{Failure, Ignored, Refused, Success, TimedOut};

    let (builder, clock, events) = observed(3);
    let balancer = builder.ejection(policy()).build().expect("valid");
    call(&balancer, "1", &[Success, TimedOut, Failure, Failure, Refused, Ignored]);
    assert_eq!(available(&balancer), "012", "three of eight");
    call(&balancer, "1", &[Success; 4]);
    call(&balancer, "1", &[Failure]);
    assert_eq!(available(&balancer), "02");

    clock.advance(Duration::from_secs(29));
    assert_eq!(picked(&balancer, 4), "0202");
    clock.advance(Duration::from_secs(1));
    assert_eq!(picked(&balancer, 3), "012");
    assert_eq!(events.take(), ["`1` is ejected for 30s", "`1` returned from its ejection"]);
}

/// A backend that fails again and again stays away longer each time.
#[test]
fn each_ejection_is_longer_until_the_backend_works_for_a_while() {
    let (builder, clock, events) = observed(2);
    let balancer = builder.ejection(policy()).build().expect("valid");
    for (pause, duration) in [(0, "30s"), (0, "1m"), (29, "1m30s"), (30, "1m30s"), (1_000, "30s")] {
        clock.advance(Duration::from_secs(pause));
        call(&balancer, "0", FAILURES);
        assert_eq!(events.take().pop(), Some(format!("`0` is ejected for {duration}")));
        clock.advance(voussoir_core::duration::parse(duration).expect("a duration"));
        assert_eq!(available(&balancer), "01");
    }
}

#[test]
fn at_most_the_maximal_share_is_ejected() {
    let (builder, clock, _) = observed(10);
    let policy = policy().max_share(0.25);
    let balancer = builder.ejection(policy).build().expect("valid");
    for id in ["0", "1", "2", "3"] {
        call(&balancer, id, FAILURES);
    }
    assert_eq!(available(&balancer), "23456789");
    // The ejections end and make room for the next one, although nobody picks in the meantime.
    let late: Vec<_> = (0..4).map(|_| balancer.pick_ordered(["3"]).expect("available")).collect();
    clock.advance(Duration::from_secs(30));
    late.into_iter().for_each(Pick::failure);
    assert_eq!(available(&balancer), "012456789");
}

/// Otherwise, two backends could never get rid of a bad one.
#[test]
fn one_backend_can_always_be_ejected() {
    let (builder, ..) = observed(2);
    let balancer = builder.ejection(policy()).build().expect("valid");
    call(&balancer, "0", FAILURES);
    call(&balancer, "1", FAILURES);
    assert_eq!(available(&balancer), "1");
}

#[test]
fn calls_that_end_during_an_ejection_do_not_count() {
    let (builder, clock, events) = observed(2);
    let balancer = builder.ejection(policy()).build().expect("valid");
    let late: Vec<_> = (0..50).map(|_| balancer.pick_ordered(["0"]).expect("available")).collect();
    call(&balancer, "0", FAILURES);
    late.into_iter().for_each(Pick::failure);
    clock.advance(Duration::from_secs(30));
    assert_eq!(available(&balancer), "01");
    assert_eq!(events.take().len(), 2);
}

#[test]
fn calls_to_a_removed_backend_do_not_eject_its_successor() {
    let (builder, _, events) = observed(2);
    let balancer = builder.ejection(policy()).build().expect("valid");
    let late: Vec<_> = (0..9).map(|_| balancer.pick_ordered(["0"]).expect("available")).collect();
    balancer.remove("0").expect("known id");
    balancer.insert(Backend::new("0", 0));
    late.into_iter().for_each(Pick::failure);
    assert_eq!((available(&balancer).as_str(), events.take().len()), ("10", 0));
}

#[test]
fn a_clock_that_goes_backward_is_harmless() {
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1_000));
    let builder = builder(Algorithm::PeakEwma, 3).clock(&clock).ejection(policy());
    let balancer = builder.slow_start(Duration::from_secs(30)).build().expect("valid");
    let late = balancer.pick().expect("available");
    call(&balancer, "1", FAILURES);
    clock.set(Nanos::ZERO);
    late.success();
    assert_eq!(available(&balancer), "02");
    balancer.insert(Backend::new("3", 3));
    assert!(balancer.pick().is_ok());
    clock.set(Nanos::MAX);
    assert_eq!(available(&balancer), "0123");
    assert!(balancer.pick().is_ok());
}

#[test]
fn by_default_timeouts_around_the_calls_eject_up_to_half_of_the_backends() {
    let (builder, clock, _) = observed(5);
    let balancer = builder.build().expect("valid");
    for _ in 0..50 {
        let _hanging = balancer.pick().expect("available");
        clock.advance(Duration::from_secs(1));
    }
    assert_eq!(available(&balancer), "234");
}

#[test]
fn a_share_of_0_turns_ejection_off() {
    for algorithm in Algorithm::ALL {
        let balancer =
            builder(algorithm, 2).ejection(policy().max_share(0.0)).build().expect("valid");
        call(&balancer, "0", FAILURES);
        assert_eq!(available(&balancer), "01");
    }
}

#[test]
fn a_draining_backend_does_not_use_up_the_share() {
    let balancer = observed(3).0.ejection(policy()).build().expect("valid");
    call(&balancer, "0", FAILURES);
    balancer.drain("0").expect("known id");
    call(&balancer, "1", FAILURES);
    assert_eq!(available(&balancer), "2");
}
