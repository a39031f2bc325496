//! Stress tests with many threads, which check that no call is lost or counted twice while backends
//! change.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::Duration;

use test_support::{sample, size};
use voussoir_balance::{
    Algorithm, Backend, Balancer, BalancerEvent, EjectionOptions, Health, Outcome,
};
use voussoir_core::ManualClock;

use crate::common::{builder, eject};

const THREADS: usize = 4;

/// Calls `work` on several threads again and again until `change` returns.
fn while_changing(work: impl Fn() + Sync, change: impl FnOnce()) {
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    work();
                }
            });
        }
        change();
        done.store(true, Ordering::Relaxed);
    });
}

/// Returns backends whose values are counters, so that a test can count their calls independently.
fn counting(count: u32) -> impl Iterator<Item = Backend<AtomicU64>> {
    let backend = |index: u32| Backend::new(index.to_string(), AtomicU64::new(0));
    (0..count).map(move |index| backend(index).with_weight(index + 1))
}

fn make_calls(balancer: &Balancer<AtomicU64>) {
    let picks = [
        balancer.pick(),
        // `pick_if` can fail if all backends except `1` are ejected, so fall back to `pick`.
        balancer.pick_if(|other| other.id() != "1").or_else(|_| balancer.pick()),
        balancer.pick(),
        balancer.pick_ordered(["1", "0", "2", "3", "4", "new"]),
    ];
    let outcomes = [Outcome::Success, Outcome::Failure, Outcome::Ignored, Outcome::Refused];
    for (pick, outcome) in picks.into_iter().zip(outcomes) {
        let pick = pick.expect("some backends are always enabled");
        pick.value().fetch_add(1, Ordering::Relaxed);
        pick.finish(outcome);
    }
}

#[test]
fn every_call_is_counted_once_while_the_backends_change() {
    for &algorithm in Algorithm::ALL {
        let clock = ManualClock::new();
        let policy = EjectionOptions::default().failures(2);
        let builder = Balancer::builder(algorithm).ejection(policy).clock(&clock);
        let balancer = builder.backends(counting(5)).build().expect("valid");

        while_changing(
            || make_calls(&balancer),
            || {
                for round in 0..size(300_u32, 6_000) {
                    clock.advance(Duration::from_millis(700));
                    balancer.insert(Backend::new("new", AtomicU64::new(0)));
                    let change = if round.is_multiple_of(2) {
                        balancer.drain("4")
                    } else {
                        balancer.undrain("4")
                    };
                    change.expect("known id");
                    let check = if round % 6 < 3 { Outcome::Failure } else { Outcome::Success };
                    balancer.report("3", check).expect("known id");
                    balancer.set_weight("2", round % 5 + 1).expect("known id");
                    balancer.remove("new").expect("just added");
                }
            },
        );

        clock.advance(Duration::from_hours(1));
        for backend in balancer.backends() {
            assert_eq!(backend.in_flight, 0, "{algorithm}");
            let pick = balancer.pick_ordered([&*backend.id]).expect("well again");
            assert_eq!(pick.value().load(Ordering::Relaxed), backend.calls, "{algorithm}");
        }
    }
}

#[test]
fn picks_succeed_while_all_backends_are_being_replaced() {
    for &algorithm in Algorithm::ALL {
        let balancer = builder(algorithm, 1).build().expect("valid");
        while_changing(
            || {
                drop(balancer.pick().expect("there is always a backend"));
                drop(
                    balancer
                        .pick_if(|other| other.id() != "none")
                        .expect("there is always a backend"),
                );
            },
            || {
                for round in 0..size(500, 10_000) {
                    balancer.insert(Backend::new((round + 1).to_string(), 0));
                    balancer.remove(&round.to_string()).expect("known id");
                }
            },
        );
    }
}

/// An operator can stop a drained backend as soon as it is idle, so calls must not reach it after
/// that.
#[test]
fn a_drained_idle_backend_gets_no_more_calls() {
    for &algorithm in Algorithm::ALL {
        let balancer = builder(algorithm, 3).build().expect("valid");
        let stopped = AtomicBool::new(false);

        while_changing(
            || {
                let pick = balancer.pick().expect("two backends stay");
                assert!(pick.id() != "1" || !stopped.load(Ordering::SeqCst), "{algorithm}");
            },
            || {
                for _ in 0..size(10, 200) {
                    balancer.drain("1").expect("known id");
                    while !crate::common::is_idle(&balancer, "1") {
                        thread::yield_now();
                    }
                    stopped.store(true, Ordering::SeqCst);
                    thread::yield_now();
                    stopped.store(false, Ordering::SeqCst);
                    balancer.undrain("1").expect("known id");
                }
            },
        );
    }
}

#[test]
fn each_change_of_a_backends_health_emits_exactly_one_event() {
    let unhealthy = AtomicU64::new(0);
    let healthy = AtomicU64::new(0);
    let counts: &'static [AtomicU64; 2] = Box::leak(Box::new([unhealthy, healthy]));
    let observer = |event: &BalancerEvent| {
        if let BalancerEvent::HealthChanged { health, .. } = event {
            counts[usize::from(*health == Health::Healthy)].fetch_add(1, Ordering::Relaxed);
        }
    };
    let balancer = builder(Algorithm::RoundRobin, 1).observer(observer).build();
    let balancer = balancer.expect("valid");

    thread::scope(|scope| {
        for thread in 0..THREADS {
            let outcome = if thread % 2 == 0 { Outcome::Success } else { Outcome::Failure };
            let balancer = &balancer;
            scope.spawn(move || {
                (0..size(5_000, 100_000))
                    .for_each(|_| balancer.report("0", outcome).expect("known id"));
            });
        }
    });

    let [unhealthy, healthy] = counts.each_ref().map(|count| count.load(Ordering::Relaxed));
    let is_unhealthy = balancer.backends()[0].health == Health::Unhealthy;
    assert_eq!(unhealthy, healthy + u64::from(is_unhealthy));
    assert_ne!(balancer.is_healthy(), is_unhealthy);
}

#[test]
fn only_one_thread_probes_an_ejected_backend_each_time_a_probe_is_due() {
    let clock = ManualClock::new();
    let balancer = builder(Algorithm::RoundRobin, 2).clock(&clock).build().expect("valid");
    eject(&balancer, "0");

    let rounds = size(200, 4_000);
    let barrier = Barrier::new(THREADS);
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                for _ in 0..rounds {
                    if barrier.wait().is_leader() {
                        clock.advance(Duration::from_secs(10));
                    }
                    barrier.wait();
                    for _ in 0..20 {
                        // In each round, only one of these picks may succeed, as a probe of the
                        // ejected backend. Dropping the probe without an outcome counts as a
                        // failure.
                        drop(balancer.pick_if(|backend| backend.id() == "0"));
                    }
                }
            });
        }
    });
    assert_eq!(balancer.backends()[0].calls, 5 + rounds);
}

/// The set of broken backends keeps changing, and ranges from none to all of them. The weights keep
/// changing, too.
#[test]
fn concurrent_ejections_stay_consistent_and_end_when_the_backends_recover() {
    const BACKENDS: usize = 5;

    for &algorithm in sample(Algorithm::ALL) {
        // For each backend, count the `Ejected` events and the `Returned` events.
        let events = Arc::new([(); BACKENDS].map(|()| [AtomicU64::new(0), AtomicU64::new(0)]));
        let counts = Arc::clone(&events);
        let observer = move |event: &BalancerEvent| {
            let (id, kind) = match event {
                BalancerEvent::Ejected { id, .. } => (id, 0),
                BalancerEvent::Returned { id, .. } => (id, 1),
                _ => return,
            };
            counts[id.parse::<usize>().expect("an index")][kind].fetch_add(1, Ordering::Relaxed);
        };
        let clock = ManualClock::new();
        let balancer = builder(algorithm, BACKENDS).clock(&clock).observer(observer);
        let balancer = balancer.build().expect("valid");

        let calls = AtomicU64::new(0);
        let call = |broken: u64| {
            clock.advance(Duration::from_millis(10));
            let pick =
                balancer.pick().expect("failures never leave the balancer without a backend");
            if broken >> pick.value() & 1 == 1 { pick.failure() } else { pick.success() }
        };
        thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| {
                    for _ in 0..size(20_000, 400_000) {
                        let number = calls.fetch_add(1, Ordering::Relaxed);
                        if number.is_multiple_of(101) {
                            let id = (number % BACKENDS as u64).to_string();
                            balancer.set_weight(&id, number as u32 % 3 + 1).expect("known id");
                        }
                        // The argument is a bit mask of the broken backends, which changes every
                        // 300 calls.
                        call(number / 300 * 11 % 32);
                    }
                });
            }
        });

        for (backend, [ejections, returns]) in balancer.backends().iter().zip(&*events) {
            let ejections = ejections.load(Ordering::Relaxed);
            let returns = returns.load(Ordering::Relaxed);
            assert_eq!(ejections, returns + u64::from(backend.ejected), "{algorithm}");
            assert_eq!(backend.in_flight, 0, "{algorithm}");
        }

        let ejections = events.iter().map(|[ejections, _]| ejections.load(Ordering::Relaxed));
        assert!(ejections.sum::<u64>() > 0, "{algorithm}");

        (0..5000).for_each(|_| call(0));
        assert!(balancer.backends().iter().all(|backend| !backend.ejected), "{algorithm}");
    }
}
