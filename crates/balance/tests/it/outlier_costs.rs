//! Upper bounds on the harm that a wrong or late ejection can do when calls overlap. A proxy relies
//! on these bounds.

use std::collections::BTreeMap;
use std::time::Duration;

use test_support::cases;
use voussoir_balance::{Algorithm, Backend, Balancer, Outcome};
use voussoir_core::ManualClock;
use voussoir_core::internal::Random;

use crate::common::{available, builder, observed};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const GOOD: (Outcome, Duration) = (Outcome::Success, Duration::from_millis(5));

/// Makes calls at an even rate without retries, and returns how many did not succeed. `serve` gets
/// the index of the backend, and returns the outcome and the latency.
fn traffic(
    balancer: &Balancer<usize>,
    clock: &ManualClock,
    per_second: u32,
    seconds: u32,
    mut serve: impl FnMut(usize) -> (Outcome, Duration),
) -> u32 {
    let mut running = BTreeMap::new();
    let mut now = Duration::ZERO;
    let mut failed = 0;

    for call in 0..per_second * seconds {
        let pick = balancer.pick().expect("an ejection leaves a backend");
        let (outcome, latency) = serve(*pick.value());
        failed += u32::from(outcome != Outcome::Success);
        running.insert((now + latency, call), (pick, outcome));

        let next = now + SECOND / per_second;
        while let Some(entry) = running.first_entry().filter(|entry| entry.key().0 <= next) {
            let ((end, _), (pick, outcome)) = entry.remove_entry();
            clock.advance(end.saturating_sub(now));
            now = end;
            pick.finish(outcome);
        }
        clock.advance(next.saturating_sub(now));
        now = next;
    }

    for (pick, outcome) in running.into_values() {
        pick.finish(outcome);
    }
    failed
}

fn for_each_algorithm_and_seed(mut test: impl FnMut(Algorithm, u64)) {
    for &algorithm in Algorithm::ALL {
        for seed in 0..cases(5, 100) {
            Random::seed_thread(seed);
            test(algorithm, seed);
        }
    }
}

#[test]
fn a_wrongly_ejected_backend_returns_within_15_s_and_no_call_is_rejected() {
    for_each_algorithm_and_seed(|algorithm, seed| {
        for (seconds, bad_percent) in [(0, 0), (5, 100), (60, 30), (60, 60), (60, 100)] {
            let clock = ManualClock::new();
            let standby = Backend::new("1", 1).with_priority(1);
            let balancer =
                builder(algorithm, 1).backend(standby).clock(&clock).build().expect("valid");

            // Simulate clients that cancel their long polls, which gets the healthy backend
            // ejected. Ten clients cancel at once here, and then `bad_percent` percent of the
            // following calls are canceled.
            drop([(); 10].map(|()| balancer.pick()));
            assert_eq!(available(&balancer), "1");
            let mut random = Random::seeded(!seed);
            traffic(&balancer, &clock, 20, seconds, |_| {
                if random.below(100) < bad_percent {
                    (Outcome::Abandoned, 2 * SECOND)
                } else {
                    GOOD
                }
            });

            traffic(&balancer, &clock, 20, 15, |_| GOOD);
            assert!(balancer.backends()[0].available, "{algorithm}, seed {seed}, {bad_percent}%");
        }
    });
}

#[test]
fn one_broken_backend_of_three_fails_at_most_2_percent_of_the_calls() {
    for_each_algorithm_and_seed(|algorithm, seed| {
        for fault in [
            (Outcome::Failure, MS),
            (Outcome::Refused, MS),
            (Outcome::TimedOut, SECOND),
            (Outcome::TimedOut, 10 * SECOND),
        ] {
            let clock = ManualClock::new();
            let balancer = builder(algorithm, 3).clock(&clock).build().expect("valid");
            traffic(&balancer, &clock, 20, 5, |_| GOOD);

            // Let the fault run until 5 s after the first call has failed, and only then count the
            // failures.
            let serve = |index| if index == 0 { fault } else { GOOD };
            traffic(&balancer, &clock, 20, 5 + fault.1.as_secs() as u32, serve);
            let failed = traffic(&balancer, &clock, 20, 60, serve);
            assert!(failed <= 24, "{failed} of 1,200: {fault:?}, {algorithm}, seed {seed}");
        }
    });
}

#[test]
fn a_busy_backend_that_fails_most_calls_flaps_only_at_a_limited_rate() {
    Random::seed_thread(1);
    let mut random = Random::seeded(2);
    let (builder, clock, events) = observed(3);
    let balancer = builder.build().expect("valid");

    traffic(&balancer, &clock, 5000, 10, |index| {
        let fails = index == 0 && random.below(100) < 60;
        (if fails { Outcome::Failure } else { Outcome::Success }, 100 * MS)
    });

    let changes = events.take().len();
    assert!((1..=200).contains(&changes), "{changes}");
}
