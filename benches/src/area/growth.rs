//! Limiters and caches that grow to millions of keys, compared with `governor` and `quick_cache`.
//!
//! A table that grows stops all requests of its shard, so the longest insertion matters. Keys are numbers,
//! and all crates use their defaults. Each figure is the best of three runs, which both sides make in turns.

use alloc::rc::Rc;
use core::cell::LazyCell;
use core::num::NonZeroU32;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use governor::Quota;
use voussoir::cache::Cache;
use voussoir::ratelimit::{RateLimiter, TokenBucket};

use super::Area;
use crate::harness::case::{Case, Computed};
use crate::harness::row::Unit;
use crate::inputs::{Inputs, SplitMix, mix};

/// The area.
pub const AREA: Area = Area { name: "growth", about: "tables with millions of keys", cases };

const ROWS: [(&str, Unit); 4] = [
    ("longest insertion", Unit::Millis),
    ("lookups", Unit::MegaLookupsPerSecond),
    ("lookups, 16 threads", Unit::MegaLookupsPerSecond),
    ("memory", Unit::BytesPerEntry),
];

/// The figures of one run, in the order of [`ROWS`].
type Figures = [f64; ROWS.len()];

/// The lookups of all threads in one measurement.
const LOOKUPS: usize = 1_600_000;

/// With one more token per hour, no key is denied, and none becomes idle and can be dropped.
const BURST: NonZeroU32 = NonZeroU32::new(1000).unwrap();

fn cases(inputs: &Inputs) -> Vec<Case> {
    let exponents = if inputs.quick { 5..=5 } else { 5..=7 };
    let mut cases = Vec::new();
    for exponent in exponents {
        cases.extend(rows("limiter", exponent, "governor", [our_limiter, governor]));
        cases.extend(rows("cache", exponent, "quick_cache", [our_cache, quick_cache]));
    }
    cases
}

fn rows(table: &str, exponent: u32, peer: &str, sides: [fn(u64) -> Figures; 2]) -> Vec<Case> {
    let run_both = move |()| sides.map(|run| run(10_u64.pow(exponent)));
    let runs = Rc::new(LazyCell::new(move || [(); 3].map(run_both)));
    let row = |(index, (name, unit)): (usize, (&str, Unit))| {
        let runs = Rc::clone(&runs);
        let better = if unit.is_rate() { f64::max } else { f64::min };
        let best =
            move |side: usize| runs.iter().map(|run| run[side][index]).fold(f64::NAN, better);
        let name = format!("{table}, 10^{exponent} keys, {name}");
        Computed::pair(name, unit, peer, move || [0, 1].map(best)).into()
    };
    ROWS.into_iter().enumerate().map(row).collect()
}

fn our_limiter(keys: u64) -> Figures {
    let builder = RateLimiter::builder(TokenBucket::per_hour(1).burst(BURST.get()));
    run(
        keys,
        || builder.max_keys(capacity(keys)).build().expect("the limit is valid"),
        |limiter, key| limiter.check(&key),
        |limiter, key| limiter.check(&key).is_allowed(),
    )
}

fn governor(keys: u64) -> Figures {
    run(
        keys,
        || governor::RateLimiter::keyed(Quota::per_hour(NonZeroU32::MIN).allow_burst(BURST)),
        |limiter, key| limiter.check_key(&key),
        |limiter, key| limiter.check_key(&key).is_ok(),
    )
}

fn our_cache(keys: u64) -> Figures {
    run(
        keys,
        || Cache::<u64, u64>::new(capacity(keys) as u64),
        |cache, key| cache.insert(key, key),
        |cache, key| cache.get(&key) == Some(key),
    )
}

fn quick_cache(keys: u64) -> Figures {
    run(
        keys,
        || quick_cache::sync::Cache::new(capacity(keys)),
        |cache, key| cache.insert(key, key),
        |cache, key| cache.get(&key) == Some(key),
    )
}

/// Leaves room, because some shards get more keys than others.
fn capacity(keys: u64) -> usize {
    keys as usize * 5 / 4
}

/// Fills a new table, and then looks up its keys.
fn run<T: Sync, R>(
    keys: u64,
    create: impl FnOnce() -> T,
    insert: impl Fn(&T, u64) -> R,
    find: impl Fn(&T, u64) -> bool + Sync,
) -> Figures {
    let (mut table, mut longest) = (None, Duration::ZERO);
    let allocated = allocation_counter::measure(|| {
        let table = table.insert(create());
        for key in (0..keys).map(mix) {
            let start = Instant::now();
            insert(table, key);
            longest = longest.max(start.elapsed());
        }
    });
    let table = table.expect("the closure has run");
    let [one, many] = [1, 16].map(|threads| lookups(keys, threads, |key| find(&table, key)));
    [longest.as_secs_f64() * 1e3, one, many, allocated.bytes_current as f64 / keys as f64]
}

/// Returns million lookups of random keys per second, or NaN if more than 1% of them find nothing.
fn lookups(keys: u64, threads: usize, find: impl Fn(u64) -> bool + Sync) -> f64 {
    let count_misses = &|seed| {
        let mut random = SplitMix::new(seed as u64);
        (0..LOOKUPS / threads).filter(|_| !find(mix(random.below(keys)))).count()
    };
    let start = Instant::now();
    let misses: usize = thread::scope(|scope| {
        let workers: Vec<_> =
            (0..threads).map(|seed| scope.spawn(move || count_misses(seed))).collect();
        workers.into_iter().map(|worker| worker.join().expect("lookups do not panic")).sum()
    });
    let rate = LOOKUPS as f64 / start.elapsed().as_secs_f64() / 1e6;
    if misses > LOOKUPS / 100 { f64::NAN } else { rate }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_notices_one_slow_insertion_lost_keys_and_memory() {
        let insert = |_: &_, key| (key == mix(7)).then(|| thread::sleep(Duration::from_millis(5)));
        let [longest, one, many, memory] =
            run(10, || vec![0_u8; 80], insert, |_, key| key != mix(3));
        assert!(longest >= 5.0 && one.is_nan() && many.is_nan());
        assert!((memory - 8.0).abs() < 1e-9, "{memory}");
    }
}
