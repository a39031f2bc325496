//! Checks that the operating system's clocks agree with each other. CI also runs this file without
//! tokio's `test-util` feature.

use std::time::{Duration, Instant};

use voussoir_core::Clock;

#[test]
fn clock_recent_is_monotonic_and_trails_clock_now_by_at_most_the_reported_lag() {
    let clock = Clock::unpausable();
    let lag = clock.lag();
    assert_eq!(lag.is_zero(), cfg!(not(target_os = "linux")));

    let start = Instant::now();
    let mut last = clock.recent();
    while start.elapsed() < Duration::from_millis(200) {
        let before = clock.now();
        let recent = clock.recent();
        assert!(last <= recent && recent <= clock.now());
        assert!(before.saturating_duration_since(recent) <= lag, "{recent} at {before}");
        last = recent;
    }
}

/// A timeout converts the clock's time to an `Instant` for its timer. That conversion must not make
/// the timer fire early.
#[tokio::test]
async fn a_timeout_is_never_early() {
    let clock = Clock::unpausable();
    for micros in [1, 900, 3_000, 20_000] {
        let time = Duration::from_micros(micros);
        let start = Instant::now();
        let never = std::pin::pin!(std::future::pending::<()>());
        assert!(voussoir_core::internal::timeout(&clock, time, never).await.is_err());
        assert!((time..Duration::from_secs(10)).contains(&start.elapsed()), "{time:?}");
    }
}
