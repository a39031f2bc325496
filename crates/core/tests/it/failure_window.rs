//! Compares `FailureWindow` with a model that keeps a list of all calls.

use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use voussoir_core::Nanos;
use voussoir_core::internal::{CallCounts, FailureWindow};

const PERIOD: Duration = Duration::from_secs(10);

proptest! {
    #[test]
    fn the_window_counts_exactly_the_calls_in_its_ten_latest_buckets(
        steps in
            vec((prop_oneof![9 => 0..1500_u64, 1 => 0..12_000_u64], any::<Option<bool>>()), 0..200),
    ) {
        let mut window = FailureWindow::new(PERIOD);
        let mut millis = 0;
        let mut calls = Vec::new();
        for (pause, call) in steps {
            millis += pause;
            let now = Nanos::from_millis(millis);
            let second = millis / 1000;
            if let Some(failed) = call {
                window.record(now, failed);
                calls.push((second, failed));
            }
            calls.retain(|(ended, _)| second - ended < 10);
            let failures = calls.iter().filter(|(_, failed)| *failed).count() as u64;
            prop_assert_eq!(window.counts(now), CallCounts { calls: calls.len() as u64, failures });
        }
    }
}

#[test]
fn a_call_recorded_with_an_old_timestamp_is_counted_and_keeps_newer_calls_in_the_window() {
    let mut window = FailureWindow::new(PERIOD);
    window.record(Nanos::from_secs(100), true);
    window.record(Nanos::from_secs(40), false);
    assert_eq!(window.counts(Nanos::from_secs(109)), CallCounts { calls: 2, failures: 1 });
}

#[test]
fn extreme_periods_and_timestamps_do_not_overflow() {
    for period in [Duration::ZERO, Duration::MAX] {
        let mut window = FailureWindow::new(period);
        for (now, calls) in [(Nanos::ZERO, 1), (Nanos::MAX, 1), (Nanos::ZERO, 2)] {
            window.record(now, true);
            assert_eq!(window.counts(now), CallCounts { calls, failures: calls });
        }
    }
}
