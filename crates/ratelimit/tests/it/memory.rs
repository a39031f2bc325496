//! A keyed limiter releases its memory after a flood of keys (issue 15: it kept 35 of 35 MB).

use std::time::Duration;

use voussoir_core::ManualClock;
use voussoir_ratelimit::{KeyedLimiter, TokenBucket};

const FLOOD: u64 = 50_000;

fn flooded(
    clock: &ManualClock,
) -> KeyedLimiter<u64, TokenBucket, std::hash::RandomState, ManualClock> {
    let limiter = KeyedLimiter::builder(TokenBucket::per_minute(1)).clock(clock.clone()).build();
    let limiter = limiter.expect("valid");
    for key in 0..FLOOD {
        assert!(limiter.check(&key).is_allowed());
    }
    clock.advance(Duration::from_secs(60));
    limiter
}

#[test]
fn evicting_idle_keys_releases_their_memory() {
    let clock = ManualClock::new();
    let limiter = flooded(&clock);
    let full = limiter.memory_bytes();
    while limiter.evict_idle(10_000) > 0 {}
    assert!(limiter.is_empty(), "{} keys left", limiter.len());
    let empty = KeyedLimiter::<u64>::builder(TokenBucket::per_minute(1)).build().expect("valid");
    let tables = |bytes: usize| bytes - empty.memory_bytes();
    assert!(tables(limiter.memory_bytes()) < tables(full) / 8, "{full} bytes before");
}

#[test]
fn new_keys_release_the_memory_of_a_flood() {
    let clock = ManualClock::new();
    let limiter = flooded(&clock);
    let full = limiter.memory_bytes();
    // A thousand clients use the service from now on, one after the other.
    for key in (0..FLOOD).map(|request| FLOOD + request) {
        let _ = limiter.check(&key);
        clock.advance(Duration::from_millis(60));
    }
    assert!(limiter.len() < 10_000, "{} keys", limiter.len());
    assert!(limiter.memory_bytes() < full / 2, "{} of {full} bytes", limiter.memory_bytes());
}
