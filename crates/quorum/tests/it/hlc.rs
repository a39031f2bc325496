//! Hybrid clocks only go forward, whatever the wall clock and remote clocks do.

use std::time::Duration;

use proptest::prelude::*;
use voussoir_core::ManualClock;
use voussoir_quorum::{Hlc, HlcError, HlcTime, Nanos};

proptest! {
    #[test]
    fn readings_increase_whatever_the_wall_clock_shows(
        steps in prop::collection::vec((any::<u32>(), prop::option::of(any::<u32>())), 1..60),
    ) {
        let clock = Hlc::builder().max_drift(Duration::from_secs(1)).build().unwrap();
        let mut last = HlcTime::ZERO;
        for (now, remote) in steps {
            let now = Nanos::from_millis(u64::from(now));
            let reading = match remote {
                None => clock.tick_at(now).unwrap(),
                Some(remote) => {
                    let remote = HlcTime::from_wall(Nanos::from_millis(u64::from(remote)));
                    let before = clock.high_water();
                    match clock.observe_at(now, remote) {
                        Ok(reading) => {
                            prop_assert!(reading > remote);
                            reading
                        }
                        Err(HlcError::DriftExceeded { ahead, .. }) => {
                            prop_assert!(ahead > Duration::from_secs(1));
                            prop_assert_eq!(clock.high_water(), before, "the clock is unchanged");
                            continue;
                        }
                        Err(error) => return Err(TestCaseError::fail(error.to_string())),
                    }
                }
            };
            prop_assert!(reading > last && reading >= HlcTime::from_wall(now));
            last = reading;
        }
    }
}

#[test]
fn the_counter_of_a_busy_millisecond_carries_and_never_wraps() {
    let clock = Hlc::builder().build().unwrap();
    let now = Nanos::from_millis(5);
    let readings: Vec<_> = (0..70_000).map(|_| clock.tick_at(now).unwrap()).collect();
    assert!(readings.is_sorted_by(|one, other| one < other));
    assert_eq!(readings.last().unwrap().millis(), 6);
    let end = Hlc::builder().resume_from(HlcTime::MAX).build().unwrap();
    assert_eq!(end.tick_at(now), Ok(HlcTime::MAX));
    assert_eq!(end.tick_at(now), Err(HlcError::Exhausted));
}

#[test]
fn a_reading_from_the_future_is_rejected_and_leaves_the_clock_unchanged() {
    let wall = ManualClock::new();
    wall.set(Nanos::from_secs(1_000));
    let clock = Hlc::builder().clock(wall).build().unwrap();
    let future = HlcTime::from_wall(Nanos::from_secs(1_001));
    assert!(matches!(clock.observe(future), Err(HlcError::DriftExceeded { .. })));
    assert!(matches!(clock.observe(HlcTime::MAX), Err(HlcError::DriftExceeded { .. })));
    assert_eq!(clock.tick(), Ok(HlcTime::from_wall(Nanos::from_secs(1_000))));
}

#[test]
fn threads_never_share_a_reading() {
    let clock = Hlc::builder().build().unwrap();
    let mut all: Vec<_> = std::thread::scope(|scope| {
        let work = || (0..20_000).map(|_| clock.tick_at(Nanos::ZERO).unwrap()).collect::<Vec<_>>();
        let threads: Vec<_> = (0..4).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 80_000);
}

/// Frictions 11: only text and bits could create a time.
#[test]
fn a_time_is_created_from_milliseconds_and_a_counter() {
    let time = HlcTime::new(1_735_689_600_000, 7).unwrap();
    assert_eq!((time.millis(), time.counter()), (1_735_689_600_000, 7));
    assert_eq!(time.wall(), Nanos::from_secs(1_735_689_600));
    assert_eq!(HlcTime::new((1 << 48) - 1, u16::MAX), Ok(HlcTime::MAX));
    assert!(HlcTime::new(1 << 48, 0).is_err());
    assert_eq!(time.saturating_add(Duration::from_secs(1)).millis(), 1_735_689_601_000);
    assert_eq!(time.saturating_add(Duration::MAX), HlcTime::MAX);
}
