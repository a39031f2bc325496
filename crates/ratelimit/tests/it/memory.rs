//! A keyed limiter releases its memory after a flood of keys.

use std::time::Duration;

use voussoir_core::ManualClock;
use voussoir_ratelimit::{RateLimiter, TokenBucket};

const FLOOD: u64 = 50_000;

fn flooded(clock: &ManualClock) -> RateLimiter {
    let limiter = RateLimiter::builder(TokenBucket::per_minute(1)).clock(clock).build();
    let limiter = limiter.expect("valid");
    for key in 0..FLOOD {
        assert!(limiter.check(&key).is_allowed());
    }
    clock.advance(Duration::from_secs(60));
    limiter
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

#[test]
fn long_keys_take_no_more_memory_than_short_ones() {
    let (limiter, _) = crate::manual("100/h");
    let mut key = "x".repeat(50_000);

    let allocated = allocation_counter::measure(|| {
        for number in 0..20_000 {
            key.replace_range(49_995.., &format!("{number:05}"));
            assert_eq!(limiter.check(&key).remaining(), 99);
        }
    });

    assert_eq!(limiter.len(), 20_000);
    assert!(allocated.bytes_max < 2_000_000, "{allocated:?}");
}

#[test]
fn a_known_key_does_not_allocate() {
    let (limiter, _) = crate::manual("9/s, fixed 9/s, sliding 9/s");
    let check = || assert!(limiter.check("ada").is_allowed());
    check();
    assert_eq!(allocation_counter::measure(check).count_total, 0);
}
