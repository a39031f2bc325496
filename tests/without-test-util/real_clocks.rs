//! Runs the real-clock tests without tokio's `test-util` feature. Most other tests are built with
//! that feature, and in such builds, `Clock::system` never reads the operating system's coarse
//! clock.

#[path = "../../crates/balance/tests/it/real_clock.rs"]
mod balance;
#[path = "../../crates/breaker/tests/it/real_clock.rs"]
mod breaker;
#[path = "../../crates/core/tests/it/real_clock.rs"]
mod clock;
#[path = "../../crates/ratelimit/tests/it/real_clock.rs"]
mod ratelimit;

use voussoir_core::Clock;

#[test]
#[ignore = "holds only if this package is built alone"]
fn the_default_clock_is_that_of_the_operating_system() {
    let clock = Clock::default();
    assert_eq!(clock, Clock::unpausable());

    let first = clock.now();
    assert!(clock.now() >= first);
}
