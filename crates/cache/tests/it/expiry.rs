//! Entries expire exactly in time.

use core::time::Duration;

use voussoir_cache::{Cache, EntryOptions, EvictionPolicy, Inserted};
use voussoir_core::{ManualClock, Nanos, Random};

use crate::support::is_long;

const fn nanos(nanos: u64) -> Duration {
    Duration::from_nanos(nanos)
}

const SEC: Duration = Duration::from_secs(1);

#[test]
fn an_entry_expires_at_its_nanosecond() {
    for policy in EvictionPolicy::ALL {
        let clock = ManualClock::new();
        let builder = Cache::<u8, u8>::builder(10).policy(policy).clock(clock.clone());
        let cache = builder.ttl(nanos(100)).build().unwrap();
        cache.insert(1, 1);
        clock.advance(nanos(99));
        assert!(cache.contains_key(&1) && cache.get(&1).is_some());
        clock.advance(nanos(1));
        assert!(!cache.contains_key(&1) && cache.get(&1).is_none());
        assert_eq!((cache.peek(&1), cache.iter().count()), (None, 0));
        cache.run_pending();
        assert_eq!((cache.len(), cache.stats().expired), (0, 1));
    }
}

#[test]
fn a_read_keeps_an_idle_entry_and_a_peek_does_not() {
    let clock = ManualClock::new();
    let cache = Cache::<u8, u8>::builder(10).tti(nanos(100)).clock(clock.clone()).build().unwrap();
    cache.insert(1, 1);
    cache.insert(2, 2);
    clock.advance(nanos(60));
    assert!(cache.get(&1).is_some() && cache.peek(&2).is_some() && cache.contains_key(&2));
    clock.advance(nanos(40));
    assert!(cache.contains_key(&1) && !cache.contains_key(&2));
    clock.advance(nanos(60));
    assert!(!cache.contains_key(&1));
    cache.run_pending();
    assert!(cache.is_empty());
}

#[test]
fn a_small_step_of_the_clock_backward_revives_nothing() {
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1));
    let cache = Cache::<u8, u8>::builder(10).ttl(nanos(100)).clock(clock.clone()).build().unwrap();
    cache.insert(1, 1);
    clock.advance(nanos(100));
    assert_eq!(cache.get(&1), None);
    clock.set(clock.now().saturating_sub(nanos(100)));
    assert_eq!(cache.get(&1), None);
    cache.insert(2, 2);
    assert_eq!(cache.get(&2), Some(2));
}

/// An entry with 60 s to live was served for 23 hours.
#[test]
fn a_clock_that_was_wrong_for_a_moment_does_not_extend_lives() {
    let (day, hour) = (86_400 * SEC, 3_600 * SEC);
    for wrong_insertion in [false, true] {
        let clock = ManualClock::new();
        clock.set(Nanos::from_secs(3_600));
        let cache =
            Cache::<u8, u8>::builder(100).ttl(60 * SEC).clock(clock.clone()).build().unwrap();
        cache.insert(1, 1);
        clock.advance(day);
        assert_eq!(cache.get(&1), None);
        if wrong_insertion {
            cache.insert(2, 2);
        }
        clock.set(clock.now().saturating_sub(day));
        cache.insert(3, 3);
        assert_eq!(cache.get(&3), Some(3));
        clock.advance(60 * SEC);
        assert_eq!((cache.get(&1), cache.get(&2), cache.get(&3)), (None, None, None));
        clock.advance(hour);
        cache.run_pending();
        assert!(cache.is_empty(), "the memory is reclaimed, too");
    }
}

#[test]
fn a_ttl_of_zero_rejects_and_the_longest_does_not_overflow() {
    let clock = ManualClock::new();
    clock.set(Nanos::from_nanos(u64::MAX - 5));
    let cache = Cache::<u8, u8>::builder(10).clock(clock.clone()).build().unwrap();
    cache.insert(1, 1);
    let zero = EntryOptions::new().ttl(Duration::ZERO);
    assert_eq!(cache.insert_with(1, 2, &zero), Inserted::Rejected(2));
    assert_eq!(cache.get(&1), None, "the old value is removed");
    cache.insert_with(2, 2, &EntryOptions::new().ttl(Duration::MAX).tti(Duration::MAX));
    assert_eq!(cache.get(&2), Some(2));
    clock.set(Nanos::MAX);
    cache.run_pending();
    assert_eq!(cache.get(&2), Some(2));
}

#[test]
fn run_pending_reclaims_every_entry_and_says_when_to_call_it_again() {
    let clock = ManualClock::new();
    let count = if is_long() { 1_000_000 } else { 20_000 };
    let cache = Cache::<u64, u64>::builder(2 * count).clock(clock.clone()).build().unwrap();
    let mut random = Random::seeded(5);
    let mut ends = Vec::new();
    for key in 0..count {
        // From microseconds to weeks, so that every level of the wheel is used.
        let ttl = (1 << random.below(50)) + random.below_u64(1 << 20);
        cache.insert_with(key, ttl, &EntryOptions::new().ttl(nanos(ttl)));
        ends.push(ttl);
    }
    ends.sort_unstable();
    let mut calls = 0;
    while let Some(next) = cache.run_pending() {
        let now = clock.now();
        assert!(next > now, "a time in the past asks for a busy loop");
        let gone = ends.partition_point(|&end| end <= now.as_nanos());
        assert_eq!(cache.len(), ends.len() - gone, "at {now:?}");
        assert!(next.as_nanos() <= ends[gone], "{next:?} is after the next end, {}", ends[gone]);
        clock.set(next);
        calls += 1;
    }
    assert_eq!(cache.len(), 0);
    assert!(calls < 10 * count, "{calls} calls");
}

#[test]
fn jitter_shortens_by_at_most_its_share() {
    let clock = ManualClock::new();
    let builder = Cache::<u64, ()>::builder(10_000).ttl(nanos(1000)).jitter(0.2);
    let cache = builder.clock(clock.clone()).build().unwrap();
    for key in 0..1000 {
        cache.insert(key, ());
    }
    let at = |now| {
        clock.set(Nanos::from_nanos(now));
        (0..1000).filter(|key| cache.contains_key(key)).count()
    };
    assert_eq!(at(799), 1000);
    let half = at(900);
    assert!((400..600).contains(&half), "{half}");
    assert_eq!(at(1000), 0);
}

#[test]
fn entries_can_have_their_own_ttl() {
    let clock = ManualClock::new();
    let own = |_: &u8, ttl: &u64| match ttl {
        0 => EntryOptions::new(),
        ttl => EntryOptions::new().ttl(nanos(*ttl)),
    };
    let builder = Cache::<u8, u64>::builder(10).entry_options(own).ttl(nanos(50));
    let cache = builder.clock(clock.clone()).build().unwrap();
    cache.insert(1, 20);
    cache.insert(2, 0);
    clock.advance(nanos(20));
    assert_eq!((cache.get(&1), cache.get(&2)), (None, Some(0)));
    clock.advance(nanos(30));
    assert_eq!(cache.get(&2), None);
}

#[test]
fn a_value_lives_from_the_moment_it_is_made() {
    let clock = ManualClock::new();
    let builder = Cache::<u32, u32>::builder(10).ttl(5 * SEC);
    let cache = builder.clock(clock.clone()).build().unwrap();
    let slow = || {
        clock.advance(60 * SEC);
        7
    };
    assert_eq!(cache.get_or_insert_with(&1, slow), 7);
    assert_eq!(cache.get(&1), Some(7));
    clock.advance(5 * SEC);
    assert_eq!(cache.get(&1), None);
}
