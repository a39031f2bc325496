//! Documented claims about entries, weights, pins, and tags.

use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use voussoir_cache::{Cache, EntryOptions, EvictionPolicy, Inserted, LoadError, RemovalCause};
use voussoir_core::internal::ReadClock;
use voussoir_core::{ManualClock, Nanos};

use crate::support::removals;

#[test]
fn a_value_that_is_too_heavy_is_returned_and_the_old_value_is_removed() {
    let causes = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&causes);
    let cache = Cache::<u8, u64>::builder(10)
        .weigher(|_, &weight| weight)
        .observer(removals(move |_, &value, cause| log.lock().unwrap().push((value, cause))))
        .build()
        .unwrap();
    assert_eq!(cache.max_entry_weight(), 10);
    assert_eq!(cache.insert(1, 4), Inserted::New);
    assert_eq!(cache.insert(1, 11), Inserted::Rejected(11));
    assert!(cache.is_empty());
    assert_eq!(cache.insert(2, 0), Inserted::New);
    assert_eq!(cache.weight(), 1, "a weight of 0 counts as 1");
    assert_eq!(cache.insert(3, 10), Inserted::New);
    assert_eq!((cache.len(), cache.weight()), (1, 10));
    let expected =
        [(4, RemovalCause::Replaced), (11, RemovalCause::Rejected), (0, RemovalCause::Capacity)];
    assert_eq!(*causes.lock().unwrap(), expected);
}

#[test]
fn the_maximum_entry_weight_does_not_depend_on_the_processors() {
    for capacity in [1_000, 1 << 20, 1 << 30, u64::MAX] {
        let cache = Cache::<u8, u64>::builder(capacity).weigher(|_, &weight| weight);
        let cache = cache.build().unwrap();
        assert!(cache.shards() <= 16 && cache.max_entry_weight() >= capacity / 16);
        assert!(cache.insert(1, capacity / 16).is_stored());
    }
}

#[test]
fn a_value_that_grows_evicts_others_and_is_stored() {
    for policy in EvictionPolicy::ALL {
        for grows in 0..5 {
            let builder = Cache::<u8, u64>::builder(10).weigher(|_, &weight| weight).policy(policy);
            let cache = builder.build().unwrap();
            for key in 0..5 {
                cache.insert(key, 2);
            }
            assert_eq!(cache.insert(grows, 6), Inserted::Replaced(2), "{policy} {grows}");
            assert_eq!((cache.peek(&grows), cache.weight()), (Some(6), 10), "{policy} {grows}");
            // It is rejected if all others are pinned.
            for (key, _) in cache.iter().filter(|(key, _)| *key != grows).collect::<Vec<_>>() {
                cache.pin(&key);
            }
            assert_eq!(cache.insert(grows, 7), Inserted::Rejected(7), "{policy} {grows}");
            assert_eq!((cache.peek(&grows), cache.len(), cache.weight()), (None, 2, 4), "{policy}");
        }
    }
}

#[test]
fn weights_near_the_end_of_u64_do_not_overflow() {
    for policy in EvictionPolicy::ALL {
        let builder = Cache::<u32, u64>::builder(u64::MAX).weigher(|_, &weight| weight).shards(1);
        let cache = builder.policy(policy).build().unwrap();
        let check = || {
            let sum: u128 = cache.iter().map(|(_, weight)| u128::from(weight)).sum();
            assert_eq!(sum, u128::from(cache.weight()), "{policy}");
        };
        cache.insert(1, u64::MAX - 10);
        cache.insert(2, 5);
        check();
        assert_eq!(cache.insert(2, u64::MAX), Inserted::Replaced(5), "{policy}");
        check();
        assert_eq!((cache.peek(&1), cache.peek(&2)), (None, Some(u64::MAX)), "{policy}");
        cache.insert(3, u64::MAX);
        cache.insert(3, 7);
        check();
        // There is no room beside a pinned entry: the value is rejected, and the old one removed.
        cache.insert(4, u64::MAX - 7);
        assert!(cache.pin(&4));
        assert_eq!(cache.insert(3, 8), Inserted::Rejected(8), "{policy}");
        check();
        assert_eq!((cache.peek(&3), cache.len()), (None, 1), "{policy}");
        // A value that replaces a pinned one is pinned.
        cache.insert(5, 1);
        assert_eq!(cache.insert(4, u64::MAX), Inserted::Replaced(u64::MAX - 7), "{policy}");
        check();
        assert_eq!(cache.insert(6, 1), Inserted::Rejected(1), "{policy}");
    }
}

/// Gives all keys the same hash.
#[derive(Default)]
struct Same;

impl Hasher for Same {
    fn finish(&self) -> u64 {
        42
    }

    fn write(&mut self, _: &[u8]) {}
}

#[test]
fn keys_with_equal_hashes_are_told_apart() {
    for policy in EvictionPolicy::ALL {
        let builder = Cache::<u32, u32>::builder(50).policy(policy).seed(1);
        let hasher = BuildHasherDefault::<Same>::default();
        let cache = builder.hasher(hasher).build().unwrap();
        for key in 0..200 {
            cache.insert(key, key * 7);
            for old in 0..=key {
                assert!(cache.get(&old).is_none_or(|value| value == old * 7), "{policy}");
            }
        }
        assert_eq!(cache.len(), 50);
    }
}

#[test]
fn pinned_entries_stay_and_a_cache_full_of_them_accepts_nothing() {
    for policy in EvictionPolicy::ALL {
        let cache = Cache::<u32, u32>::builder(4).policy(policy).build().unwrap();
        cache.insert(0, 0);
        assert!(cache.pin(&0) && !cache.pin(&9));
        for key in 1..100 {
            cache.insert(key, key);
        }
        assert_eq!((cache.get(&0), cache.len()), (Some(0), 4));
        for (key, _) in cache.iter().collect::<Vec<_>>() {
            assert!(cache.pin(&key));
        }
        assert_eq!(cache.insert(1000, 1), Inserted::Rejected(1));
        assert_eq!(cache.insert(0, 5), Inserted::Replaced(0));
        assert!(cache.unpin(&0));
        assert_eq!(cache.insert(1000, 1), Inserted::New);
        cache.resize(1);
        assert_eq!(cache.len(), 1, "the capacity also limits pinned entries");
    }
}

#[test]
fn a_tag_removes_its_entries_and_no_later_ones() {
    let cache = Cache::<u32, u32>::builder(1000).build().unwrap();
    for key in 0..100 {
        let options = EntryOptions::new().tag(format!("ten {}", key % 10)).tag("all").tag("all");
        cache.insert_with(key, key, &options);
    }
    assert_eq!(cache.invalidate_tag("ten 3"), 10);
    assert_eq!(cache.invalidate_tag("ten 3"), 0);
    cache.insert_with(3, 3, &EntryOptions::new().tag("ten 3"));
    cache.insert(4, 4); // replaces a value with tags
    assert_eq!(cache.invalidate_tag("all"), 89);
    assert_eq!(cache.len(), 2);
    assert_eq!(cache.invalidate_tag("ten 3"), 1);
}

#[test]
fn invalidate_all_hides_entries_at_once_and_removes_them_later() {
    for policy in EvictionPolicy::ALL {
        let cache = Cache::<u32, u32>::builder(1000).policy(policy).build().unwrap();
        for round in 0..300 {
            for key in 0..50 {
                cache.insert(key, round);
            }
            assert_eq!(cache.get(&7), Some(round));
            cache.invalidate_all();
            assert_eq!((cache.get(&7), cache.iter().count()), (None, 0));
        }
        cache.insert(1, 1);
        cache.run_pending();
        assert_eq!(cache.len(), 1);
        let stats = cache.stats();
        assert_eq!(stats.inserted, 1 + stats.invalidated + stats.evicted);
    }
}

#[test]
fn the_hottest_entries_come_first() {
    let cache = Cache::<u32, u32>::builder(100).policy(EvictionPolicy::Lru).build().unwrap();
    for key in 0..10 {
        cache.insert(key, key);
    }
    cache.get(&3);
    cache.get(&5);
    let hottest: Vec<_> = cache.hottest(3).into_iter().map(|(key, _)| key).collect();
    assert_eq!(hottest, [5, 3, 9]);
}

#[test]
fn lookups_accept_types_that_are_equivalent_to_the_key() {
    let cache = Cache::<String, u32>::builder(10).build().unwrap();
    cache.insert("a".to_owned(), 1);
    assert_eq!(cache.get_many(["a", "b"]), [Some(1), None]);
    assert_eq!((cache.remove("a"), cache.get("a")), (Some(1), None));
}

#[test]
fn a_cache_without_expiry_never_reads_the_clock() {
    #[derive(Clone, Default)]
    struct Counting(Arc<AtomicU64>);
    impl ReadClock for Counting {
        fn now(&self) -> Nanos {
            self.0.fetch_add(1, Ordering::Relaxed);
            Nanos::ZERO
        }
    }
    let clock = Counting::default();
    let cache = Cache::<u8, u8>::builder(10).clock(clock.clone()).build().unwrap();
    cache.insert(1, 1);
    cache.get(&1);
    cache.get_or_insert_with(&2, || 2);
    assert_eq!(clock.0.load(Ordering::Relaxed), 0);
    cache.insert_with(3, 3, &EntryOptions::new().ttl(Duration::from_nanos(5)));
    assert!(clock.0.load(Ordering::Relaxed) > 0);
}

#[test]
fn an_empty_cache_is_as_small_as_documented() {
    for policy in EvictionPolicy::ALL {
        let wide = Cache::<u64, u64>::builder(1 << 22).policy(policy).shards(4096).build().unwrap();
        let shard = wide.memory_bytes() / 4096;
        let most = if policy == EvictionPolicy::Lfu { 1700 } else { 768 };
        assert!(shard <= most, "{policy}: {shard}");
    }
}

#[test]
fn a_cache_without_limit_uses_memory_only_for_its_entries() {
    for policy in EvictionPolicy::ALL {
        let cache = Cache::<u64, u64>::builder(1000).policy(policy).shards(1).build().unwrap();
        for key in 0..2000 {
            cache.insert(key, key);
        }
        let before = cache.memory_bytes();
        cache.resize(u64::MAX);
        for key in 2000..3000 {
            cache.insert(key, key);
        }
        let after = cache.memory_bytes();
        assert!(after < before + (256 << 10), "{policy}: {before}, then {after}");
        assert_eq!((cache.len(), cache.capacity()), (2000, u64::MAX));
    }
}

/// A cache of 1,000,000 entries kept 129 of 134 MB after it was resized to 1,000 and cleared.
#[test]
fn memory_is_released_after_a_spike() {
    for policy in EvictionPolicy::ALL {
        let clock = ManualClock::new();
        let builder = || Cache::<u64, u64>::builder(20_000).policy(policy).shards(2);
        let second = Duration::from_secs(1);
        let cache = builder().ttl(second).clock(clock.clone()).build().unwrap();
        let fill = || {
            for key in 0..20_000 {
                cache.insert_with(key, key, &EntryOptions::new().ttl(second).tag(key.to_string()));
            }
            cache.memory_bytes()
        };
        let before = fill();
        clock.advance(second);
        cache.run_pending();
        assert!(
            cache.memory_bytes() < before / 10,
            "{policy}: {} of {before}",
            cache.memory_bytes()
        );
        fill();
        cache.clear();
        assert!(
            cache.memory_bytes() < before / 10,
            "{policy}: {} of {before}",
            cache.memory_bytes()
        );
        fill();
        cache.resize(100);
        assert!(
            cache.memory_bytes() < before / 10,
            "{policy}: {} of {before}",
            cache.memory_bytes()
        );
        assert_eq!(cache.len(), 100);
        // The entries that are left are complete.
        for (key, value) in cache.iter().collect::<Vec<_>>() {
            assert_eq!((cache.get(&key), key), (Some(value), value));
            assert_eq!(cache.invalidate_tag(&key.to_string()), 1);
        }
        assert!(cache.is_empty());
    }
}

#[test]
fn a_sketch_grows_with_its_cache() {
    // 10,000 keys are requested in every round, and twice as many others only once.
    let cache = Cache::<u64, u64>::builder(600).shards(1).seed(1).build().unwrap();
    for key in 0..1200 {
        cache.insert(key, key);
    }
    cache.resize(20_000);
    for round in 0..20 {
        for key in 1_000_000..1_010_000 {
            cache.get_or_insert_with(&key, || key);
        }
        for key in 0..20_000 {
            cache.get_or_insert_with(&(2_000_000 + round * 20_000 + key), || key);
        }
    }
    let kept = (1_000_000..1_010_000).filter(|key| cache.contains_key(key)).count();
    assert!(kept > 9_000, "{kept} of 10000");
}

#[test]
fn errors_show_their_cause() {
    let error = LoadError::Load(Arc::new("no such user"));
    assert_eq!(
        (error.to_string().as_str(), error.loader_error()),
        ("no such user", Some(&"no such user"))
    );
    assert_eq!(LoadError::<u8>::TimedOut.loader_error(), None);
}
