//! Tests how the balancer records successful calls without a lock, using real threads and the
//! operating system's clocks.

use std::thread;

use voussoir_balance::{Algorithm, Backend, Balancer, Clock, Pick};

const THREADS: u64 = 4;

fn balancer() -> Balancer<()> {
    let backends = ["a", "b"].map(|id| Backend::new(id, ()));
    let options = Balancer::builder(Algorithm::RoundRobin).backends(backends);
    options.clock(Clock::unpausable()).build().expect("valid")
}

fn pick_at(balancer: &Balancer<()>, id: &str) -> Pick<()> {
    balancer.pick_if(|backend| backend.id() == id).expect("the backend accepts a call")
}

#[test]
fn concurrent_calls_are_counted_exactly_and_five_failures_in_a_row_eject_a_backend() {
    const CALLS: u64 = 20_000;
    let balancer = balancer();

    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| (0..CALLS).for_each(|_| balancer.pick().expect("healthy").success()));
        }
    });
    for backend in balancer.backends() {
        assert_eq!((backend.calls, backend.in_flight), (THREADS * CALLS / 2, 0));
    }

    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| (0..CALLS).for_each(|_| pick_at(&balancer, "b").success()));
        }

        // Each success must cancel out the failure before it, even if both fall in the same clock
        // tick. Otherwise, backend `a` would be ejected.
        for _ in 0..1_000 {
            pick_at(&balancer, "a").failure();
            pick_at(&balancer, "a").success();
        }
        for _ in 0..5 {
            assert!(!balancer.backends()[0].ejected);
            pick_at(&balancer, "a").failure();
        }
        assert!(balancer.backends()[0].ejected);
    });
}

#[test]
fn a_caller_that_has_waited_for_retry_after_may_probe_the_ejected_backend() {
    let work = || {
        let balancer = balancer();
        (0..5).for_each(|_| pick_at(&balancer, "a").failure());

        for _ in 0..2 {
            let Err(refusal) = balancer.pick_sticky("a").map(Pick::ignore) else { continue };
            thread::sleep(refusal.retry_after().expect("a probe will be due"));
            balancer.pick_sticky("a").expect("the probe is due").ignore();
        }
    };

    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(work);
        }
    });
}
