#![no_main]

//! Configurations and snapshots from untrusted JSON never cause a panic, and are written so that they can be
//! read again.

use std::time::Duration;

use serde::{Serialize, de::DeserializeOwned};
use voussoir::breaker::{BreakerSnapshot, CircuitBreaker, PolicyConfig, Window};
use voussoir::time::{ManualClock, Nanos};

fn read<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(text: &str) -> Option<T> {
    let value: T = serde_json::from_str(text).ok()?;
    let written = serde_json::to_string(&value).expect("a value that was read can be written");
    assert_eq!(serde_json::from_str::<T>(&written).expect("and read again"), value);
    Some(value)
}

fn call(config: &PolicyConfig) {
    let clock = ManualClock::new();
    let Ok(policy) = config.builder().clock(clock.clone()).build() else { return };
    for _ in 0..40 {
        let mut attempts = 0;
        let _ = policy.call(
            |delay| clock.advance(delay.max(Duration::from_millis(1))),
            |_| {
                attempts += 1;
                if attempts < 20 { Err(()) } else { Ok(()) }
            },
        );
    }
}

fn restore_breaker(snapshot: &BreakerSnapshot) {
    for window in [Window::Calls(60), Window::Calls(100), Window::Time(Duration::from_secs(9))] {
        let builder = CircuitBreaker::builder().window(window).seed(1);
        let breaker = builder.clock(ManualClock::new()).build().expect("valid options");
        breaker.restore_at(Nanos::from_secs(5), snapshot);
        let _ = breaker.try_acquire_at(Nanos::from_secs(6)).map(|permit| permit.failure());
        let stats = breaker.stats_at(Nanos::from_secs(7));
        assert!(stats.failures <= stats.calls && stats.slow <= stats.calls, "{stats:?}");
        let _ = breaker.snapshot_at(Nanos::from_secs(8));
    }
}

libfuzzer_sys::fuzz_target!(|text: &str| {
    read(text).iter().for_each(call);
    read(text).iter().for_each(restore_breaker);
});
