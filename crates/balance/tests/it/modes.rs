//! A balancer can enter a mode that overrides its usual choice: all backends take turns while most
//! calls fail, or calls spill over to other zones. Each mode must be reported once when it begins,
//! and once when it ends.

use std::time::Duration;

use voussoir_balance::{Backend, Balancer, EjectionOptions};
use voussoir_core::ManualClock;
use voussoir_core::internal::Random;

use crate::common::{Events, observed, pick_at, two_zones};

const ALL_FAILING: &str = "most calls fail on each backend, so all backends take turns";
const SPILLING: &str = "the local zone lacks capacity, so calls spill over to other zones";
const LOCAL_AGAIN: &str = "calls stay in the local zone again";
const NONE: [&str; 0] = [];

/// Makes 100 calls per second.
fn traffic(balancer: &Balancer<usize>, clock: &ManualClock, seconds: u32, failure_percent: u32) {
    Random::seed_thread(1);
    let mut random = Random::seeded(2);
    for _ in 0..100 * seconds {
        clock.advance(Duration::from_millis(10));
        let pick = balancer.pick().expect("a backend");
        if random.below(100) < failure_percent { pick.failure() } else { pick.success() }
    }
}

/// Takes the events that report a change of the balancer's mode, and discards those about a single
/// backend.
fn modes(events: &Events) -> Vec<String> {
    events.take().into_iter().filter(|event| !event.starts_with('`')).collect()
}

/// With 60% failures, the backends' success rates keep crossing the threshold for this mode. The
/// balancer must not report a mode change at each crossing.
#[test]
fn the_all_backends_failing_mode_is_reported_once_instead_of_flapping() {
    for percent in [60, 100] {
        let (builder, clock, events) = observed(3);
        let balancer = builder.build().expect("valid");

        traffic(&balancer, &clock, 60, percent);
        assert_eq!(modes(&events), [ALL_FAILING]);

        traffic(&balancer, &clock, 6, 0);
        assert_eq!(modes(&events), ["the algorithm chooses the backends again"]);
    }
}

#[test]
fn a_balancer_with_one_backend_reports_no_mode_changes() {
    let (builder, clock, events) = observed(0);
    let builder = builder.backend(Backend::new("0", 0).with_zone("here")).zone("here");
    let balancer = builder.build().expect("valid");

    traffic(&balancer, &clock, 1, 100);
    assert_eq!(events.take(), NONE);
    assert_eq!(balancer.backends()[0].calls_without_success, 100);
}

#[test]
fn spillover_after_local_failures_is_reported() {
    let (builder, clock, events) = two_zones();
    let balancer = builder.build().expect("valid");
    traffic(&balancer, &clock, 1, 0);
    assert_eq!(events.take(), NONE);

    (0..4).for_each(|_| pick_at(&balancer, "1").failure());
    traffic(&balancer, &clock, 10, 0);
    assert_eq!(events.take(), [SPILLING]);

    traffic(&balancer, &clock, 60, 0);
    assert_eq!(events.take(), [LOCAL_AGAIN]);
}

#[test]
fn spillover_after_draining_is_reported_even_if_ejection_is_off() {
    let (builder, clock, events) = two_zones();
    let balancer =
        builder.ejection(EjectionOptions::default().max_share(0.0)).build().expect("valid");

    balancer.drain("1").expect("known id");
    traffic(&balancer, &clock, 10, 0);
    assert_eq!(events.take(), [SPILLING]);

    balancer.undrain("1").expect("known id");
    traffic(&balancer, &clock, 6, 0);
    assert_eq!(events.take(), [LOCAL_AGAIN]);
}
