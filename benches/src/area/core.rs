//! The sharded map that the crates share, and the clocks.

use alloc::sync::Arc;
use core::fmt::Debug;
use core::hash::{BuildHasher, Hash};
use std::collections::HashMap;
use std::hash::RandomState;
use std::time::Instant;

use dashmap::DashMap;
use parking_lot::Mutex;
use voussoir::time::{Clock, QuantaClock};
use voussoir_core::internal::ReadClock;
use voussoir_core::internal::ShardedMap;

use super::Area;
use crate::harness::case::{Case, Computed, Contestant, Figure, Timed};
use crate::harness::floor::{Floor, reading};
use crate::harness::row::Unit;
use crate::inputs::{Inputs, Requests, numbers, strings};

/// The area.
pub const AREA: Area = Area { name: "core", about: "the sharded map and the clocks", cases };

fn cases(inputs: &Inputs) -> Vec<Case> {
    let (numbers, strings) = (numbers(inputs.large), strings(inputs.large));
    let memory = [memory("map u64, memory", &numbers), memory("map String, memory", &strings)];
    let (numbers, strings) = (Requests::zipf(numbers), Requests::zipf(strings));
    // Both sides use the same instance: two instances would spread the keys differently.
    let (std, fast) = (RandomState::new(), foldhash::fast::RandomState::default());
    let mut cases = vec![
        map("map u64, std hasher", &numbers, &std),
        map("map u64, foldhash", &numbers, &fast),
        map("map String, std hasher", &strings, &std),
        map("map String, foldhash", &strings, &fast),
    ];
    cases.extend(memory);
    cases.extend(clocks());
    cases
}

/// A key that all maps and limiters accept.
pub(super) trait Key: Clone + Debug + Eq + Hash + Send + Sync + 'static {}
impl<K: Clone + Debug + Eq + Hash + Send + Sync + 'static> Key for K {}

/// A hasher that all maps and limiters accept.
pub(super) trait Hasher: BuildHasher + Clone + Default + Send + Sync + 'static {}
impl<S: BuildHasher + Clone + Default + Send + Sync + 'static> Hasher for S {}

/// Adds one to the counter of a key. All keys exist already.
fn map<K: Key, S: Hasher>(name: &str, requests: &Requests<K>, hasher: &S) -> Case {
    let ours = ShardedMap::with_hasher(hasher.clone());
    // The second map has as many shards as ours.
    let dashmaps = [
        ("dashmap", DashMap::with_hasher(hasher.clone())),
        ("dashmap, 64 shards", DashMap::with_hasher_and_shard_amount(hasher.clone(), 64)),
    ];
    let locked = Mutex::new(HashMap::with_hasher(hasher.clone()));
    for key in requests.keys().iter() {
        ours.insert(key.clone(), 1_u64);
        for (_, map) in &dashmaps {
            map.insert(key.clone(), 1_u64);
        }
        locked.lock().insert(key.clone(), 1_u64);
    }
    let ours =
        requests.contestant("voussoir", move |key| ours.update_or_insert(key, || 0, add_one));
    // `get_mut` is faster than `entry`, which needs an owned key.
    let mut peers: Vec<Contestant> = dashmaps
        .into_iter()
        .map(|(name, map)| {
            requests.contestant(name, move |key| {
                map.get_mut(key).is_some_and(|mut count| add_one(&mut count))
            })
        })
        .collect();
    peers.push(
        requests.contestant("Mutex<HashMap>", move |key| {
            locked.lock().get_mut(key).is_some_and(add_one)
        }),
    );
    Timed::new(name, ours, peers).floor(Floor::Lock).into()
}

#[inline]
fn add_one(count: &mut u64) -> bool {
    *count += 1;
    *count != 0
}

/// Fills maps that start empty. The heap memory of the keys is the same for all maps.
fn memory<K: Key>(name: &str, keys: &Arc<[K]>) -> Case {
    let filled = |name: &str, fill: fn(&[K]) -> Box<dyn core::any::Any>| {
        let keys = Arc::clone(keys);
        Figure::memory(name, keys.len(), move || fill(&keys))
    };
    Computed {
        name: name.to_owned(),
        unit: Unit::BytesPerEntry,
        ours: filled("voussoir", |keys| {
            let map = ShardedMap::<K, u64>::new();
            for key in keys {
                map.insert(key.clone(), 1);
            }
            Box::new(map)
        }),
        peers: vec![filled("dashmap", |keys| {
            Box::new(keys.iter().map(|key| (key.clone(), 1)).collect::<DashMap<K, u64>>())
        })],
    }
    .into()
}

fn clocks() -> [Case; 2] {
    let clock = Clock::system();
    let system = Timed::new(
        "Clock now",
        reading("voussoir", move || clock.now()),
        vec![reading("Instant::now", Instant::now)],
    );
    let (ours, theirs) = (QuantaClock::new(), quanta::Clock::new());
    let counter = Timed::new(
        "QuantaClock now",
        reading("voussoir", move || ours.now()),
        vec![reading("quanta now", move || theirs.now())],
    );
    [system.single().into(), counter.single().into()]
}
