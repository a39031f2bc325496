//! A keyed limiter releases its memory after a flood of keys.

use std::time::Duration;

use futures_util::FutureExt;
use voussoir_core::ManualClock;
use voussoir_ratelimit::{CalendarMonth, Key, RateLimiter, SlidingWindowLog, TokenBucket};

/// The number of keys in a flood. A shard's table never shrinks if it has at most 64 slots, so the
/// flood must put more than 64 keys into every shard, even on a machine with 16 CPUs and thus 1,024
/// shards.
const FLOOD: u64 = 200_000;

fn flooded(clock: &ManualClock) -> RateLimiter {
    let limiter = RateLimiter::builder(TokenBucket::per_minute(1)).clock(clock).build();
    let limiter = limiter.expect("valid");
    for key in 0..FLOOD {
        assert!(limiter.check(&key).is_allowed());
    }
    clock.advance(Duration::from_mins(1));
    limiter
}

#[test]
fn a_trickle_of_new_keys_frees_the_memory_left_by_a_flood_of_keys() {
    let clock = ManualClock::new();
    let limiter = flooded(&clock);
    let full = limiter.memory_bytes();

    // From now on, a new client arrives every 60 ms, so about a thousand are active at any time.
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
fn checking_an_existing_key_against_buckets_and_window_counters_does_not_allocate() {
    let (limiter, _) = crate::manual("9/s, fixed 9/s, sliding 9/s");
    let check = || assert!(limiter.check("ada").is_allowed());
    check();
    assert_eq!(allocation_counter::measure(check).count_total, 0);
}

#[test]
fn reserving_and_settling_for_an_existing_key_does_not_allocate() {
    let id = String::from("ada");
    let custom = Key::new(&id).with_limit(CalendarMonth::new(99));

    for limits in ["99/s", "fixed 99/month", "99/s, fixed 99/month, sliding 99/s"] {
        let (limiter, _) = crate::manual(limits);
        let reserve_and_settle = || {
            for key in [Key::new(&id), Key::new(&id).with_plan("default"), custom] {
                limiter.reserve(&key, 5).unwrap().settle(2);
                limiter.reserve(&key, 5).unwrap().settle(7);
            }
        };
        reserve_and_settle();
        assert_eq!(allocation_counter::measure(reserve_and_settle).count_total, 0, "{limits}");
    }
}

#[test]
fn memory_bytes_of_an_empty_limiter_is_within_10_percent_of_the_allocated_memory() {
    let builder = RateLimiter::builder(TokenBucket::per_hour(9)).clock(&ManualClock::new());
    let mut limiter = None;
    let allocated = allocation_counter::measure(|| limiter = builder.build().ok());

    let allocated = usize::try_from(allocated.bytes_current).unwrap();
    let reported = limiter.unwrap().memory_bytes();
    assert!(reported.abs_diff(allocated) < allocated / 10, "{reported} of {allocated} bytes");
}

#[test]
fn the_reported_memory_grows_by_what_the_keys_allocate() {
    for limits in ["9/h", "log 9/h", "9/h, fixed 9/day, log 9/day"] {
        let builder = RateLimiter::builder(crate::plan("default", limits)).max_keys(50);
        let limiter = builder.clock(&ManualClock::new()).build().unwrap();
        let empty = limiter.memory_bytes();

        let allocated = allocation_counter::measure(|| {
            for key in (0..50_u32).cycle().take(250) {
                assert!(limiter.check(&key).is_allowed());
            }
            // Add 100 keys that each have a custom limit. `max_keys` is 50, so some keys are
            // evicted.
            for key in 1..=100_u32 {
                let key = Key::new(&key).with_limit(SlidingWindowLog::per_hour(key));
                assert!(limiter.check(&key).is_allowed());
            }
        });

        let allocated = usize::try_from(allocated.bytes_current).unwrap();
        assert_eq!(limiter.memory_bytes(), empty + allocated, "{limits}");
    }
}

#[test]
fn adding_a_key_frees_the_memory_of_removed_keys() {
    let builder = RateLimiter::builder(TokenBucket::per_hour(1)).max_keys(250);
    let limiter = builder.clock(&ManualClock::new()).build().unwrap();
    assert!((0..250).all(|key| limiter.check(&key).is_allowed()));
    let full = limiter.memory_bytes();

    assert!((0..250).all(|key| limiter.remove(&key)));
    assert!(limiter.check("ada").is_allowed());
    assert!(limiter.memory_bytes() < full / 4, "{} of {full} bytes", limiter.memory_bytes());
}

#[test]
fn a_full_limiter_does_not_grow_however_long_a_flood_lasts() {
    let builder = RateLimiter::builder(TokenBucket::per_hour(1)).max_keys(440);
    let limiter = builder.clock(&ManualClock::new()).build().unwrap();
    assert!((0..440).all(|key| limiter.check(&key).is_allowed()));
    let full = limiter.memory_bytes();

    for key in 440..4_400 {
        assert!(limiter.check(&key).is_allowed());
        assert!(key % 100 != 0 || limiter.memory_bytes() <= full, "after {key} keys");
    }
}

#[test]
fn a_caller_that_need_not_wait_does_not_allocate() {
    for limits in ["9/s", "leaky 9/s queue 3", "10000000/s", "9/s, fixed 9/s"] {
        let (limiter, clock) = crate::manual(limits);
        let take = || {
            let ready = limiter.until_ready_within("ada", 1, Duration::MAX);
            assert_eq!(ready.now_or_never(), Some(Ok(())));
            let too_much = limiter.until_ready_within("ada", u32::MAX, Duration::MAX);
            assert!(too_much.now_or_never().unwrap().is_err());
        };
        take();
        clock.advance(Duration::from_secs(1));
        assert_eq!(allocation_counter::measure(take).count_total, 0, "{limits}");
    }
}
