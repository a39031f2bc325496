//! Random operations against simple models of the policies.

use core::hash::{BuildHasherDefault, Hasher};
use core::time::Duration;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use proptest::prelude::*;
use voussoir_cache::{Cache, Compute, EntryOptions, EvictionPolicy, Inserted, RemovalCause};
use voussoir_core::{ManualClock, Nanos};

use crate::support::{is_long, removals};

/// A hasher without a random seed. No two keys have the same 16-bit fingerprint, which `S3Fifo` would
/// confuse.
#[derive(Default)]
struct Fixed(u64);

impl Hasher for Fixed {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            let mixed = (self.0 ^ (u64::from(byte) + 1)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
            self.0 = (mixed ^ (mixed >> 31)).wrapping_mul(0xBF58_476D_1CE4_E5B9).rotate_left(23);
        }
    }
}

/// How many evicted keys `S3Fifo` remembers in a cache of up to 17 entries.
const GHOST: usize = 16;

type FixedState = BuildHasherDefault<Fixed>;
type Log = Vec<(u8, u32, RemovalCause)>;

#[derive(Clone, Debug)]
enum Op {
    Get(u8),
    GetBoth(u8, u8),
    Peek(u8),
    Insert(u8),
    InsertPinned(u8),
    InsertFor(u8, u64),
    InsertTagged(u8, bool),
    Remove(u8),
    RemoveIfEven(u8),
    Compute(u8, u8),
    Absent(u8),
    Pin(u8),
    Unpin(u8),
    Tag(bool),
    InvalidateOdd,
    Clear,
    Resize(u8),
    Advance(u64),
    RunPending,
}

fn op() -> impl Strategy<Value = Op> {
    let key = 0..24_u8;
    prop_oneof![
        20 => key.clone().prop_map(Op::Get),
        2 => (key.clone(), key.clone()).prop_map(|(one, other)| Op::GetBoth(one, other)),
        2 => key.clone().prop_map(Op::Peek),
        20 => key.clone().prop_map(Op::Insert),
        1 => key.clone().prop_map(Op::InsertPinned),
        4 => (key.clone(), 0..20_u64).prop_map(|(key, ttl)| Op::InsertFor(key, ttl)),
        3 => (key.clone(), any::<bool>()).prop_map(|(key, tag)| Op::InsertTagged(key, tag)),
        2 => key.clone().prop_map(Op::Remove),
        2 => key.clone().prop_map(Op::RemoveIfEven),
        2 => (key.clone(), 0..3_u8).prop_map(|(key, what)| Op::Compute(key, what)),
        2 => key.clone().prop_map(Op::Absent),
        1 => key.clone().prop_map(Op::Pin),
        2 => key.prop_map(Op::Unpin),
        1 => any::<bool>().prop_map(Op::Tag),
        1 => Just(Op::InvalidateOdd),
        1 => Just(Op::Clear),
        1 => (1..12_u8).prop_map(Op::Resize),
        4 => (0..6_u64).prop_map(Op::Advance),
        2 => Just(Op::RunPending),
    ]
}

/// An entry of the model.
#[derive(Clone, Debug)]
struct Item {
    key: u8,
    value: u32,
    ends: Option<u64>,
    tag: Option<bool>,
    pinned: bool,
    uses: u64,
    /// The priority under `Lfu`: the number of uses plus the priority of the last victim.
    priority: u64,
    /// Whether it is in the main queue of `S3Fifo`.
    main: bool,
}

/// A list of entries in the order of eviction.
struct Model {
    policy: EvictionPolicy,
    capacity: usize,
    items: VecDeque<Item>,
    floor: u64,
    /// Keys that `S3Fifo` has evicted from the small queue, latest first.
    ghost: VecDeque<u8>,
    now: u64,
    log: Log,
    next: u32,
}

impl Model {
    fn find(&self, key: u8) -> Option<usize> {
        let at = self.items.iter().position(|item| item.key == key)?;
        self.items[at].ends.is_none_or(|ends| self.now < ends).then_some(at)
    }

    /// Like `find`, but removes an expired entry.
    fn find_mut(&mut self, key: u8) -> Option<usize> {
        let found = self.find(key);
        if found.is_none()
            && let Some(at) = self.items.iter().position(|item| item.key == key)
        {
            self.leave(at, RemovalCause::Expired);
        }
        found
    }

    fn leave(&mut self, at: usize, cause: RemovalCause) -> u32 {
        let item = self.items.remove(at).unwrap();
        self.log.push((item.key, item.value, cause));
        item.value
    }

    /// Removes expired entries, as the next write does.
    fn reclaim(&mut self) {
        while let Some(at) =
            self.items.iter().position(|item| item.ends.is_some_and(|ends| ends <= self.now))
        {
            self.leave(at, RemovalCause::Expired);
        }
    }

    fn touch(&mut self, at: usize) {
        match self.policy {
            EvictionPolicy::Lru => {
                let item = self.items.remove(at).unwrap();
                self.items.push_back(item);
            }
            EvictionPolicy::Lfu => {
                let mut item = self.items.remove(at).unwrap();
                item.uses = (item.uses + 1).min(63);
                item.priority = self.floor + item.uses;
                self.items.push_back(item);
            }
            EvictionPolicy::S3Fifo => self.items[at].uses = (self.items[at].uses + 1).min(3),
            _ => {}
        }
    }

    /// Sets the state of a new or unpinned entry.
    fn admit(&mut self, item: &mut Item) {
        (item.pinned, item.uses, item.priority) = (false, 1, self.floor + 1);
        if self.policy == EvictionPolicy::S3Fifo {
            let remembered = self.ghost.iter().position(|&key| key == item.key);
            (item.uses, item.main) = (0, remembered.and_then(|at| self.ghost.remove(at)).is_some());
        }
    }

    /// Chooses a victim of `S3Fifo`: from the small queue if that holds at least a tenth of the capacity.
    /// Entries that were used twice move to the main queue, where each use gives them another round.
    fn evict_of_queues(&mut self) -> Option<usize> {
        loop {
            let first = |main| self.items.iter().position(|item| !item.pinned && item.main == main);
            let small = self.items.iter().filter(|item| !item.pinned && !item.main).count();
            let at = match (first(false), first(true)) {
                (Some(at), None) => at,
                (Some(at), _) if small >= (self.capacity / 10).max(1) => at,
                (_, main) => main?,
            };
            let item = &mut self.items[at];
            if !item.main && item.uses < 2 {
                self.ghost.push_front(item.key);
                self.ghost.truncate(GHOST);
                return Some(at);
            }
            match (item.main, item.uses) {
                (false, _) => (item.main, item.uses) = (true, 0),
                (true, 0) => return Some(at),
                (true, _) => item.uses -= 1,
            }
            let item = self.items.remove(at).unwrap();
            self.items.push_back(item);
        }
    }

    fn evict(&mut self) -> bool {
        let candidates = self.items.iter().enumerate().filter(|(_, item)| !item.pinned);
        let victim = match self.policy {
            // Among equal priorities, the one that was used longest ago.
            EvictionPolicy::Lfu => candidates.min_by_key(|(at, item)| (item.priority, *at)),
            _ => candidates.min_by_key(|(at, _)| *at),
        };
        let victim = victim.map(|(at, _)| at);
        let victim =
            if self.policy == EvictionPolicy::S3Fifo { self.evict_of_queues() } else { victim };
        let Some(at) = victim else { return false };
        self.floor = self.items[at].priority;
        self.leave(at, RemovalCause::Capacity);
        true
    }

    fn insert(&mut self, key: u8, ttl: Option<u64>, tag: Option<bool>) -> Inserted<u32> {
        self.insert_as(key, ttl, tag, false)
    }

    fn insert_as(
        &mut self,
        key: u8,
        ttl: Option<u64>,
        tag: Option<bool>,
        pinned: bool,
    ) -> Inserted<u32> {
        self.reclaim();
        let value = self.next;
        self.next += 1;
        let ends = ttl.map(|ttl| self.now + ttl);
        if ttl == Some(0) {
            if let Some(at) = self.find(key) {
                self.leave(at, RemovalCause::Replaced);
            }
            self.log.push((key, value, RemovalCause::Rejected));
            return Inserted::Rejected(value);
        }
        if let Some(at) = self.find(key) {
            let old = core::mem::replace(&mut self.items[at].value, value);
            self.log.push((key, old, RemovalCause::Replaced));
            (self.items[at].ends, self.items[at].tag) = (ends, tag);
            self.items[at].pinned |= pinned;
            if !self.items[at].pinned {
                self.touch(at);
            }
            return Inserted::Replaced(old);
        }
        while self.items.len() >= self.capacity {
            if !self.evict() {
                self.log.push((key, value, RemovalCause::Rejected));
                return Inserted::Rejected(value);
            }
        }
        let (uses, priority) = (0, 0);
        let mut item = Item { key, value, ends, tag, pinned, uses, priority, main: false };
        if !pinned {
            self.admit(&mut item);
        }
        self.items.push_back(item);
        Inserted::New
    }

    fn retain(&mut self, keep: impl Fn(&Item) -> bool) {
        let now = self.now;
        while let Some(at) = self
            .items
            .iter()
            .position(|item| item.ends.is_none_or(|ends| now < ends) && !keep(item))
        {
            self.leave(at, RemovalCause::Invalidated);
        }
    }
}

#[expect(clippy::too_many_lines, reason = "one arm per operation")]
fn run(policy: EvictionPolicy, ops: &[Op]) {
    let clock = ManualClock::new();
    clock.set(Nanos::from_nanos(1_000));
    let log = Arc::new(Mutex::new(Log::new()));
    let cache = {
        let log = Arc::clone(&log);
        let observer =
            removals(move |&key, &value, cause| log.lock().unwrap().push((key, value, cause)));
        let builder = Cache::<u8, u32>::builder(6).policy(policy).shards(1).observer(observer);
        builder.hasher(FixedState::default()).clock(clock.clone()).build().unwrap()
    };
    let mut model = Model {
        policy,
        capacity: 6,
        items: VecDeque::new(),
        floor: 0,
        ghost: VecDeque::new(),
        now: 1_000,
        log: Log::new(),
        next: 0,
    };
    for op in ops {
        let value = model.next;
        match *op {
            Op::Get(key) => assert_eq!(cache.get(&key), model.get(key), "{op:?}"),
            Op::GetBoth(one, other) => {
                let expected = [one, other].map(|key| model.get(key));
                assert_eq!(cache.get_many([&one, &other]), expected, "{op:?}");
            }
            Op::Peek(key) => {
                let expected = model.find(key).map(|at| model.items[at].value);
                assert_eq!(cache.peek(&key), expected);
                assert_eq!(cache.contains_key(&key), expected.is_some());
            }
            Op::Insert(key) => {
                assert_eq!(cache.insert(key, value), model.insert(key, None, None));
            }
            Op::InsertPinned(key) => {
                let options = EntryOptions::new().pinned();
                let expected = model.insert_as(key, None, None, true);
                assert_eq!(cache.insert_with(key, value, &options), expected);
            }
            Op::InsertFor(key, ttl) => {
                let options = EntryOptions::new().ttl(Duration::from_nanos(ttl));
                let expected = model.insert(key, Some(ttl), None);
                assert_eq!(cache.insert_with(key, value, &options), expected);
            }
            Op::InsertTagged(key, tag) => {
                let options = EntryOptions::new().tag(if tag { "a" } else { "b" });
                let expected = model.insert(key, None, Some(tag));
                assert_eq!(cache.insert_with(key, value, &options), expected);
            }
            Op::Remove(key) => {
                let at = model.find_mut(key);
                let expected = at.map(|at| model.leave(at, RemovalCause::Removed));
                assert_eq!(cache.remove(&key), expected);
            }
            Op::RemoveIfEven(key) => {
                let at = model.find_mut(key);
                let at = at.filter(|&at| model.items[at].value.is_multiple_of(2));
                let expected = at.map(|at| model.leave(at, RemovalCause::Removed));
                assert_eq!(cache.remove_if(&key, |_, value| value.is_multiple_of(2)), expected);
            }
            Op::Compute(key, what) => {
                let expected = match what {
                    0 => None,
                    1 => model.insert(key, None, None).replaced(),
                    _ => model.find_mut(key).map(|at| model.leave(at, RemovalCause::Removed)),
                };
                let found = cache.compute(key, |_| match what {
                    0 => Compute::Keep,
                    1 => Compute::Put(value),
                    _ => Compute::Remove,
                });
                assert_eq!(found, expected);
            }
            Op::Absent(key) => {
                if model.find(key).is_some() {
                    assert_eq!(cache.insert_if_absent(key, value), Err(value));
                } else {
                    let expected = model.insert(key, None, None).is_stored();
                    assert_eq!(cache.insert_if_absent(key, value).is_ok(), expected);
                }
            }
            Op::Pin(key) => {
                let at = model.find(key);
                if let Some(at) = at {
                    model.items[at].pinned = true;
                }
                assert_eq!(cache.pin(&key), at.is_some());
            }
            Op::Unpin(key) => {
                let at = model.find(key);
                if let Some(at) = at
                    && model.items[at].pinned
                {
                    // It continues as a new entry.
                    let mut item = model.items.remove(at).unwrap();
                    model.admit(&mut item);
                    model.items.push_back(item);
                }
                assert_eq!(cache.unpin(&key), at.is_some());
            }
            Op::Tag(tag) => {
                model.reclaim();
                cache.run_pending();
                model.retain(|item| item.tag != Some(tag));
                cache.invalidate_tag(if tag { "a" } else { "b" });
            }
            Op::InvalidateOdd => {
                model.reclaim();
                cache.run_pending();
                model.retain(|item| item.key % 2 == 0);
                cache.invalidate_if(|key, _| key % 2 == 1);
            }
            Op::Clear => {
                model.reclaim();
                cache.run_pending();
                model.retain(|_| false);
                cache.clear();
            }
            Op::Resize(capacity) => {
                model.reclaim();
                cache.run_pending();
                let window = |capacity: usize| capacity - capacity / 10;
                if window(model.capacity) != window(capacity.into()) {
                    model.ghost.clear();
                }
                model.capacity = capacity.into();
                while model.items.len() > model.capacity {
                    if !model.evict() {
                        // The order in which pinned entries are removed is not specified.
                        return;
                    }
                }
                cache.resize(capacity.into());
            }
            Op::Advance(by) => {
                clock.advance(Duration::from_nanos(by));
                model.now = clock.now().as_nanos();
            }
            Op::RunPending => {
                model.reclaim();
                cache.run_pending();
                assert_eq!(cache.len(), model.items.len());
            }
        }
        let reported = core::mem::take(&mut *log.lock().unwrap());
        model.check_reported(&reported);
        assert!(cache.len() <= model.capacity && cache.weight() == cache.len() as u64);
    }
    model.reclaim();
    let mut expected: Vec<_> = model.items.iter().map(|item| (item.key, item.value)).collect();
    expected.sort_unstable();
    let mut found: Vec<_> = cache.iter().collect();
    found.sort_unstable();
    assert_eq!(found, expected);
}

impl Model {
    fn get(&mut self, key: u8) -> Option<u32> {
        let at = self.find(key)?;
        let value = self.items[at].value;
        if !self.items[at].pinned {
            self.touch(at);
        }
        Some(value)
    }

    /// Compares the removed entries with those of the cache, in any order.
    fn check_reported(&mut self, reported: &Log) {
        let mine = core::mem::take(&mut self.log);
        assert_eq!(sorted(mine), sorted(reported.clone()));
    }
}

fn sorted(mut log: Log) -> Vec<String> {
    log.sort_by_key(|&(key, value, _)| (value, key));
    log.iter().map(|entry| format!("{entry:?}")).collect()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: if is_long() { 4000 } else { 200 },
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn lru_behaves_like_the_model(ops in prop::collection::vec(op(), 0..200)) {
        run(EvictionPolicy::Lru, &ops);
    }

    #[test]
    fn fifo_behaves_like_the_model(ops in prop::collection::vec(op(), 0..200)) {
        run(EvictionPolicy::Fifo, &ops);
    }

    #[test]
    fn s3_fifo_behaves_like_the_model(
        ops in prop::collection::vec(op(), 0..200),
    ) {
        run(EvictionPolicy::S3Fifo, &ops);
    }

    #[test]
    fn lfu_behaves_like_the_model(
        ops in prop::collection::vec(op(), 0..200),
    ) {
        run(EvictionPolicy::Lfu, &ops);
    }
}
