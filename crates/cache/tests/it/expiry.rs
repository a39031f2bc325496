//! Tests when entries expire, including with a clock that is coarse or jumps.

use std::time::Duration;

use voussoir_cache::{Cache, Update};
use voussoir_core::{Clock, ManualClock, Nanos};

use crate::support::{POLICIES, SEC};

const fn nanos(nanos: u64) -> Duration {
    Duration::from_nanos(nanos)
}

#[test]
fn an_entry_expires_at_the_exact_nanosecond() {
    for policy in POLICIES {
        let clock = ManualClock::new();
        let builder = Cache::<u8, u8>::builder(10).eviction(policy).clock(&clock);
        let cache = builder.ttl(nanos(100)).build().unwrap();

        cache.insert(1, 1);
        clock.advance(nanos(99));
        assert!(cache.contains_key(&1) && cache.get(&1).is_some());

        clock.advance(nanos(1));
        assert!(!cache.contains_key(&1) && cache.get(&1).is_none());
        assert_eq!((cache.get_stale(&1), cache.iter().count()), (None, 0));

        cache.remove_expired();
        assert_eq!((cache.len(), cache.stats().expired), (0, 1));
    }
}

#[test]
fn get_resets_the_time_to_idle_but_get_stale_and_contains_key_do_not() {
    let clock = ManualClock::new();
    let cache = Cache::<u8, u8>::builder(10).tti(nanos(100)).clock(&clock).build().unwrap();
    cache.insert(1, 1);
    cache.insert(2, 2);

    clock.advance(nanos(60));
    assert!(cache.get(&1).is_some() && cache.get_stale(&2).is_some() && cache.contains_key(&2));
    clock.advance(nanos(40));
    assert!(cache.contains_key(&1) && !cache.contains_key(&2));

    clock.advance(nanos(60));
    assert!(!cache.contains_key(&1));

    cache.remove_expired();
    assert!(cache.is_empty());
}

#[test]
fn setting_the_clock_back_slightly_does_not_revive_an_expired_entry() {
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1));
    let cache = Cache::<u8, u8>::builder(10).ttl(nanos(100)).clock(&clock).build().unwrap();
    cache.insert(1, 1);
    clock.advance(nanos(100));

    assert_eq!(cache.get(&1), None);
    clock.set(clock.now().saturating_sub(nanos(100)));
    assert_eq!(cache.get(&1), None);

    cache.insert(2, 2);
    assert_eq!(cache.get(&2), Some(2));
}

/// This is a regression test. After the clock had jumped ahead and back, an entry with a time to
/// live of 60 s was served for 23 hours.
#[test]
fn a_clock_that_jumps_ahead_and_back_does_not_extend_ttls() {
    let day = 86_400 * SEC;
    let hour = 3_600 * SEC;
    for wrong_insertion in [false, true] {
        let clock = ManualClock::new();
        clock.set(Nanos::from_secs(3600));
        let cache = Cache::<u8, u8>::builder(100).ttl(60 * SEC).clock(&clock).build().unwrap();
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
        cache.remove_expired();
        assert!(cache.is_empty(), "the memory is reclaimed, too");
    }
}

#[test]
fn expiry_options_of_duration_max_do_not_overflow() {
    let clock = ManualClock::new();
    let max = Duration::MAX;
    let builder = Cache::builder(10)
        .ttl(max)
        .tti(max)
        .keep_stale(max)
        .background_timeout(10 * SEC)
        .refresh_ahead(max / 2);
    let cache = builder.jitter(1.0).clock(&clock).build().unwrap();

    cache.insert(1, 1);
    clock.advance(1_000_000_000 * SEC);
    assert_eq!(cache.get_or_insert_with(&1, |key| key), 1);
    cache.remove_expired();
    assert_eq!((cache.len(), cache.stats().misses), (1, 0));
}

/// Pausing tokio's time simulates a suspended machine, on which only the wall clock advances.
#[tokio::test(start_paused = true)]
async fn a_cache_on_the_wall_clock_expires_values_while_the_machine_is_suspended() {
    let cache = Cache::builder(10).ttl(SEC / 100).clock(Clock::wall()).build().unwrap();
    cache.insert(1, "token");
    std::thread::sleep(SEC / 50);
    assert_eq!(cache.get(&1), None);
}

#[test]
fn insertions_reclaim_expired_entries() {
    let clock = ManualClock::new();
    let cache = Cache::builder(u64::MAX).ttl(1000 * SEC).clock(&clock).build().unwrap();

    for key in 0..20_000 {
        cache.insert(key, ());
        clock.advance(SEC);
    }
    assert!(cache.len() < 1500, "{}", cache.len());
}

#[test]
fn jitter_shortens_the_ttl_by_at_most_the_configured_fraction() {
    let clock = ManualClock::new();
    let builder = Cache::<u64, ()>::builder(10_000).ttl(nanos(1000)).jitter(0.2);
    let cache = builder.clock(&clock).build().unwrap();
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
    let own = |_: &u8, ttl: &u64| if *ttl > 0 { nanos(*ttl) } else { Duration::MAX };
    let builder = Cache::<u8, u64>::builder(10).ttl_by(own).ttl(nanos(50));
    let cache = builder.clock(&clock).build().unwrap();

    cache.insert(1, 20);
    cache.insert(2, 0);

    clock.advance(nanos(20));
    assert_eq!((cache.get(&1), cache.get(&2)), (None, Some(0)));
    clock.advance(nanos(30));
    assert_eq!(cache.get(&2), None);
}

#[test]
fn an_entrys_own_ttl_cannot_exceed_the_caches_ttl() {
    for ttl in [Duration::ZERO, 60 * SEC] {
        let clock = ManualClock::new();
        let builder = Cache::<u8, u8>::builder(10).ttl(ttl).ttl_by(|_, _| 3600 * SEC);
        let cache = builder.clock(&clock).build().unwrap();

        cache.insert(1, 1);
        clock.advance(ttl);
        assert_eq!(cache.get(&1), None, "{ttl:?}");
    }
}

#[test]
fn the_ttl_starts_when_the_load_ends() {
    let clock = ManualClock::new();
    let builder = Cache::<u32, u32>::builder(10).ttl(5 * SEC);
    let cache = builder.clock(&clock).build().unwrap();
    let slow = |_| {
        clock.advance(60 * SEC);
        7
    };

    assert_eq!(cache.get_or_insert_with(&1, slow), 7);
    assert_eq!(cache.get(&1), Some(7));
    clock.advance(5 * SEC);
    assert_eq!(cache.get(&1), None);
}

#[test]
fn an_update_can_keep_the_remaining_time_to_live() {
    let clock = ManualClock::new();
    let cache = Cache::<u8, u32>::builder(10).ttl(60 * SEC).clock(&clock).build().unwrap();

    let counts = [(); 5].map(|()| {
        cache.update(1, |count| Update::Change(count.unwrap_or(&0) + 1));
        clock.advance(25 * SEC);
        assert_eq!(cache.update(1, |_| Update::Keep), None);
        cache.get(&1)
    });
    assert_eq!(counts, [Some(1), Some(2), None, Some(1), Some(2)]);
}

#[test]
fn a_coarse_clock_expires_entries_early_by_at_most_its_lag_and_never_late() {
    let lag = SEC * 32 / 1000;
    let mut random = voussoir_core::internal::Random::seeded(1);
    for round in 0..2000 {
        let clock = ManualClock::new();
        let life = lag / 32 * (1 + random.below(1 << (round % 13)));
        let builder = Cache::<u8, u8>::builder(10).clock(Clock::from(&clock).with_tick(lag, lag));
        let builder = match round % 3 {
            0 => builder.ttl(life),
            1 => builder.tti(life),
            _ => builder.ttl_by(move |_, _| life),
        };
        let cache = builder.keep_stale(life).background_timeout(10 * SEC).build().unwrap();
        clock.advance(random.up_to(SEC));
        cache.insert(1, 1);

        // Even with a coarse clock, lifetimes under a second must be exact, so check that such an
        // entry still exists 1 ms before it expires.
        let early = if life < SEC { lag / 32 } else { lag.min(life) };
        clock.advance(life.saturating_sub(early));
        assert!(cache.contains_key(&1), "round {round}");
        clock.advance(early);
        assert_eq!(cache.get(&1), None, "round {round}");
        clock.advance(life);
        assert_eq!(cache.get_stale(&1), None, "round {round}");
    }
}

#[test]
fn changing_a_value_with_update_keeps_the_expiry_time_despite_the_ttl_by_option() {
    let clock = ManualClock::new();
    let builder = Cache::<u8, u32>::builder(10).ttl_by(|_, &seconds| seconds * SEC);
    let cache = builder.clock(&clock).build().unwrap();

    cache.insert(1, 60);
    cache.update(1, |_| Update::Change(0));

    clock.advance(59 * SEC);
    assert_eq!(cache.get(&1), Some(0));
    clock.advance(SEC);
    assert_eq!(cache.get(&1), None);
}

#[test]
fn unread_keys_still_expire_after_the_clock_is_set_back() {
    let clock = ManualClock::new();
    let origin = clock.now();
    clock.advance(Duration::from_hours(24));
    let cache = Cache::builder(100_000).ttl(Duration::from_mins(1)).clock(&clock).build().unwrap();
    for key in 0..1_000 {
        cache.insert(key, ());
    }

    clock.set(origin);
    assert!(cache.get(&0).is_some());
    clock.advance(Duration::from_mins(1));
    assert!((0..1_000).all(|key| cache.get(&key).is_none()));
}
