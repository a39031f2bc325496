//! Caches of 100,000 entries, compared with `quick_cache`, `moka`, `TinyUFO`, and `foyer-memory`.
//!
//! Keys and values are 64-bit numbers. In the rows that repeat keys, their popularity follows
//! Zipf's law with exponent 0.99. Each crate uses its default hasher. The rows "small cache" have
//! 10,000 entries, and the rows that measure memory or replay recorded traces also have their own
//! sizes.
//!
//! `quick_cache` has four shards for each core, which makes two threads on a small machine meet
//! often. In each case that also runs with two threads, it therefore runs again with as many shards
//! as our cache, and its better result counts.

use alloc::sync::Arc;
use core::cell::Cell;
use core::convert::Infallible;
use core::num::Wrapping;
use core::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use core::time::Duration;
use std::path::Path;
use std::sync::LazyLock;

use metrics::Counter;
use quick_cache::sync::DefaultLifecycle;
use quick_cache::{DefaultHashBuilder, OptionsBuilder, UnitWeighter, Weighter};
use voussoir::cache::{Cache, Eviction, observe};

use super::Area;
use crate::harness::case::{Case, Computed, Contestant, Figure, Span, Timed};
use crate::harness::recorder;
use crate::harness::row::Unit;
use crate::hit_ratio::{KINDS, Trace};
use crate::inputs::{Inputs, mix, zipf_ranks};

/// The benchmarks of caches.
pub const AREA: Area = Area { name: "cache", about: "caches of 100,000 entries", cases };

fn cases(inputs: &Inputs) -> Vec<Case> {
    let feed = &Feed::new(inputs.large);
    let capacity = feed.capacity;

    let mut cases: Vec<Case> = Vec::new();
    for (name, work) in
        [("hit", Work::Hit), ("read-through", Work::ReadThrough), ("churn", Work::Churn)]
    {
        let foyer = foyer_memory::CacheBuilder::new(capacity)
            .with_eviction_config(foyer_memory::S3FifoConfig::default())
            .build();
        let moka = || moka::sync::Cache::<u64, u64>::new(capacity as u64);
        let peers = vec![
            feed.shared("quick_cache", work, Quick::new(capacity)),
            feed.shared(SHARDED, work, sharded(capacity)),
            feed.shared("moka", work, moka()),
            feed.shared("TinyUFO", work, tinyufo::TinyUfo::new(capacity, capacity)),
            feed.shared("foyer S3-FIFO", work, foyer),
        ];
        let defaults = feed.shared("voussoir", work, Cache::new(capacity as u64));
        let case = Timed::new(format!("{name}, defaults"), defaults, peers);
        cases.push(if matches!(work, Work::Hit) { case.allocations() } else { case }.into());

        let peers = vec![
            feed.shared("quick_cache", work, Quick::new(capacity)),
            feed.shared(SHARDED, work, sharded(capacity)),
            feed.shared("moka", work, moka()),
        ];
        let tiny_lfu = feed.shared("voussoir", work, ours(capacity, Eviction::TinyLfu));
        cases.push(Timed::new(format!("{name}, W-TinyLFU"), tiny_lfu, peers).into());
    }

    cases.extend([hit_with_ttl(feed), read_through_misses(feed)]);
    cases.push(with_metrics("hit, with metrics", feed, Work::Hit).into());
    cases.extend([replace(feed), weighted_churn(feed)]);
    cases.extend(blocking_loads(feed));
    cases.extend(async_loads(feed));
    cases.extend(async_lookups(feed));
    cases.extend(small_churn(&Feed::new(inputs.small)));
    cases.extend(
        [Eviction::S3Fifo, Eviction::TinyLfu].map(|policy| memory(policy, inputs.large * 10)),
    );

    if let Some(directory) = &inputs.traces {
        cases.push(misses("misses on recorded traces", "s3_fifo", directory, |_| true));
        cases.push(misses("misses of W-TinyLFU on recorded traces", "tiny_lfu", directory, |_| {
            true
        }));
        cases.push(misses("misses on traces of services", "s3_fifo", directory, |trace| {
            SERVICES.contains(&&*trace.name)
        }));
    }
    cases
}

/// Measures hits in a cache with a time to live. `quick_cache` is left out, because it does not
/// support expiry.
fn hit_with_ttl(feed: &Feed) -> Case {
    let ttl = Duration::from_hours(1);
    let capacity = feed.capacity as u64;
    let ours: Cache<u64, u64> = Cache::builder(capacity).ttl(ttl).build().expect("valid options");
    let moka = moka::sync::Cache::<u64, u64>::builder().max_capacity(capacity).time_to_live(ttl);

    let peers = vec![feed.shared("moka", Work::Hit, moka.build())];
    Timed::new("hit, with a ttl", feed.shared("voussoir", Work::Hit, ours), peers).into()
}

/// Measures `work` while our cache and `quick_cache` both count reads and evictions in a Prometheus
/// recorder. With `quick_cache`, the user has to maintain those counters.
fn with_metrics(name: &str, feed: &Feed, work: Work) -> Timed {
    recorder::install();
    let ours = Cache::builder(feed.capacity as u64).observer(observe::metrics("numbers"));
    let ours: Cache<u64, u64> = ours.build().expect("valid options");

    let counted = |cache| {
        let [misses, hits] = ["miss", "hit"].map(|it| metrics::counter!("reads", "result" => it));
        Counted { cache, misses, hits, evictions: metrics::counter!("evictions") }
    };

    let peers = vec![
        feed.shared("quick_cache", work, counted(Quick::new(feed.capacity))),
        feed.shared(SHARDED, work, counted(sharded(feed.capacity))),
    ];
    Timed::new(name, feed.shared("voussoir", work, ours), peers)
}

/// Measures churn (inserting new keys into a full cache) in a small cache. In a large one, both our
/// cache and `quick_cache` mostly wait for memory, which hides part of the difference between them.
fn small_churn(feed: &Feed) -> [Case; 2] {
    let ours = feed.shared("voussoir", Work::Churn, Cache::new(feed.capacity as u64));
    let peers = vec![feed.shared("quick_cache", Work::Churn, Quick::new(feed.capacity))];
    [
        Timed::new("churn, small cache", ours, peers).single().into(),
        with_metrics("churn, small cache, with metrics", feed, Work::Churn).single().into(),
    ]
}

fn replace(feed: &Feed) -> Case {
    let capacity = feed.capacity;
    let ours = feed.shared("voussoir", Work::Replace, Cache::new(capacity as u64));
    let peers = vec![
        feed.shared("quick_cache", Work::Replace, Quick::new(capacity)),
        feed.shared("moka", Work::Replace, moka::sync::Cache::new(capacity as u64)),
    ];
    Timed::new("replace", ours, peers).single().into()
}

/// Measures calls that miss in a full cache and run a loader that takes no time. The results
/// therefore show the overhead of deduplicating loads (single flight) and of inserting the value.
/// Each competing crate has its own row in the results.
fn blocking_loads(feed: &Feed) -> [Case; 2] {
    fn missing(name: &str, load: impl Fn(u64) -> bool + Send + Sync + 'static) -> Contestant {
        Contestant::each(name, move |_| load(new_key()))
    }

    let ours = || {
        let cache = feed.filled(Cache::new(feed.capacity as u64));
        missing("voussoir", move |key| cache.get_or_load(&key, query).is_ok())
    };
    let quick = feed.filled(Quick::new(feed.capacity));
    let moka = feed.filled(moka::sync::Cache::new(feed.capacity as u64));

    let peers = [
        missing("quick_cache", move |key| quick.get_or_insert_with(&key, || query(key)).is_ok()),
        missing("moka", move |key| moka.try_get_with(key, || query(key)).is_ok()),
    ];
    peers.map(|peer| against("blocking load", ours(), vec![peer]))
}

/// Like [`blocking_loads`], but on tokio. The times include one yield to the runtime.
fn async_loads(feed: &Feed) -> [Case; 2] {
    let ours = || {
        let cache = feed.filled(Cache::new(feed.capacity as u64));
        Contestant::calling("voussoir", async move || {
            cache.get_or_load_async(&new_key(), async_query).await.is_ok()
        })
    };

    let quick = feed.filled(Quick::new(feed.capacity));
    let quick = Contestant::calling("quick_cache", async move || {
        let key = new_key();
        quick.get_or_insert_async(&key, async_query(key)).await.is_ok()
    });

    let moka = moka::future::Cache::new(feed.capacity as u64);
    let moka = Contestant::calling("moka", async move || {
        let key = new_key();
        moka.try_get_with(key, async_query(key)).await.is_ok()
    });
    // moka's async cache does not implement `Shared`, so fill it by running loads.
    moka.run(Span { first: 0, count: feed.capacity });

    [quick, moka].map(|peer| against("async load", ours(), vec![peer]))
}

/// Like [`async_loads`], but with the trace of the "read-through" benchmarks, in which most calls
/// hit. This is how a service typically uses a cache.
fn async_lookups(feed: &Feed) -> [Case; 2] {
    let ours = || {
        let cache = Cache::new(feed.capacity as u64);
        feed.replaying("voussoir", async move |key| {
            cache.get_or_load_async(&key, async_query).await.is_ok()
        })
    };

    let quick = Quick::new(feed.capacity);
    let quick = feed.replaying("quick_cache", async move |key| {
        quick.get_or_insert_async(&key, async_query(key)).await.is_ok()
    });

    // With a value type that no other row uses, the compiler inlines the lookup, as it would in a
    // service that reads its cache in one place.
    let inlined = quick_cache::sync::Cache::new(feed.capacity);
    let inlined = feed.replaying("quick_cache, inlined", async move |key| {
        let load = async move { async_query(key).await.map(Wrapping) };
        inlined.get_or_insert_async(&key, load).await.is_ok()
    });

    let moka = moka::future::Cache::new(feed.capacity as u64);
    let moka = feed
        .replaying("moka", async move |key| moka.try_get_with(key, async_query(key)).await.is_ok());

    [vec![quick, inlined], vec![moka]].map(|it| against("async lookup on a trace", ours(), it))
}

/// Creates a case that is named after the first of the `variants` of one crate.
fn against(task: &str, ours: Contestant, variants: Vec<Contestant>) -> Case {
    Timed::new(format!("{task}, against {}", variants[0].name()), ours, variants).single().into()
}

#[expect(clippy::unnecessary_wraps, reason = "the caches take loaders that can fail")]
fn query(key: u64) -> Result<u64, Infallible> {
    Ok(key)
}

/// A loader that returns `Pending` once, like a real query.
async fn async_query(key: u64) -> Result<u64, Infallible> {
    tokio::task::yield_now().await;
    query(key)
}

/// Measures inserting new weighted entries into a full cache. This can cause contention, because
/// our shards share one counter for their total weight, and each weighted insertion writes to that
/// counter.
fn weighted_churn(feed: &Feed) -> Case {
    let capacity = feed.capacity as u64 * u64::from(MEAN_WEIGHT);
    let ours = Cache::builder(capacity).weigher(|_, value: &u64| weight_of(*value).into());
    let ours = ours.build().expect("valid options");
    let quick = WeightedQuick::with_weighter(feed.capacity, capacity, ByValue);
    let moka = moka::sync::Cache::builder().max_capacity(capacity).weigher(|_, it| weight_of(*it));

    let peers = vec![
        feed.shared("quick_cache", Work::Churn, quick),
        feed.shared(SHARDED, Work::Churn, sharded_with(ByValue, feed.capacity, capacity)),
        feed.shared("moka", Work::Churn, moka.build()),
    ];
    Timed::new("churn, with weights", feed.shared("voussoir", Work::Churn, ours), peers).into()
}

const MEAN_WEIGHT: u32 = 500;

/// Returns a value's weight, between 1 and almost twice `MEAN_WEIGHT`. The values are random, so
/// the weights average `MEAN_WEIGHT`.
fn weight_of(value: u64) -> u32 {
    1 + value as u32 % (2 * MEAN_WEIGHT - 1)
}

/// Computes the miss ratios for the "read-through" benchmarks. A miss takes longer than a hit, so
/// you need these ratios to interpret the measured times. Those benchmarks repeat their sequence of
/// keys, so we count the misses in the second pass.
fn read_through_misses(feed: &Feed) -> Case {
    fn of_second_cycle(cache: &impl Shared, keys: &[u64]) -> f64 {
        let is_missing = |key: &&u64| {
            let is_missing = !cache.contains(**key);
            if is_missing {
                cache.put(**key);
            }
            is_missing
        };
        let [_, misses] = [(); 2].map(|()| keys.iter().filter(is_missing).count());
        100.0 * misses as f64 / keys.len() as f64
    }

    let Feed { capacity, through, .. } = feed.clone();
    let measure = move || {
        let ours = of_second_cycle(&Cache::new(capacity as u64), &through);
        [ours, of_second_cycle(&Quick::new(capacity), &through)]
    };
    Computed::pair("read-through, misses", Unit::Percent, "quick_cache", measure).into()
}

/// The traces that were recorded in running services.
const SERVICES: [&str; 5] = ["oltp", "orm-busy", "scarab-recs", "w106", "web07"];

/// Computes the mean miss ratio over the recorded traces for which `counts` returns `true`. Each
/// trace is replayed with caches that hold 1%, 5%, and 10% of its keys.
fn misses(name: &str, policy: &'static str, directory: &Path, counts: fn(&Trace) -> bool) -> Case {
    let directory = directory.to_owned();
    let traces = Arc::new(LazyLock::new(move || Trace::read_all(&directory)));

    let names = [policy, "quick_cache", "moka", "moka_lru", "TinyUFO", "foyer"];
    let figures = names.into_iter().map(|name| {
        let traces = Arc::clone(&traces);
        Figure::new(name, move || {
            let kind = KINDS.iter().find(|kind| kind.name == name).expect("the cache exists");
            let mut ratios = Vec::new();
            for trace in traces.iter().filter(|trace| counts(trace)) {
                let sizes = trace.capacities();
                ratios.extend(sizes.map(|capacity| 100.0 - trace.hit_ratio(kind, capacity)));
            }
            ratios.iter().sum::<f64>() / ratios.len() as f64
        })
    });

    let mut figures: Vec<Figure> = figures.collect();
    let peers = figures.split_off(1);
    let ours = figures.remove(0);
    Computed { name: name.to_owned(), unit: Unit::Percent, ours, peers }.into()
}

/// The cache operation that a benchmark measures.
#[derive(Clone, Copy)]
enum Work {
    /// Gets keys that are all present. They fill only 60% of the capacity, so that none is evicted.
    Hit,
    /// Gets keys from a set that is ten times the capacity, and inserts the missing ones.
    ReadThrough,
    /// Inserts new keys.
    Churn,
    /// Inserts the keys of `Hit` again.
    Replace,
}

/// A cache that threads share.
trait Shared: Send + Sync + 'static {
    fn contains(&self, key: u64) -> bool;
    fn put(&self, key: u64);
}

/// The sequences of keys to request. A sequence must be long, and each timed batch of requests must
/// continue where the previous batch stopped. Otherwise, the cache would soon hold all requested
/// keys, and never miss.
#[derive(Clone)]
struct Feed {
    capacity: usize,
    hits: Arc<[u64]>,
    through: Arc<[u64]>,
}

const LENGTH: usize = 1 << 21;

impl Feed {
    fn new(capacity: usize) -> Self {
        let keys =
            |count| zipf_ranks(count, 0.99).take(LENGTH).map(|rank| mix(rank as u64)).collect();
        Self { capacity, hits: keys(capacity * 6 / 10), through: keys(capacity * 10) }
    }

    /// Returns the keys to insert before the measurement.
    fn first_keys(&self, work: Work) -> Vec<u64> {
        match work {
            Work::Hit | Work::Replace => (0..self.capacity as u64 * 6 / 10).map(mix).collect(),
            Work::ReadThrough => self.through[LENGTH / 2..].to_vec(),
            Work::Churn => (0..self.capacity).map(|_| new_key()).collect(),
        }
    }

    /// Fills a cache with keys that are never requested again.
    fn filled<T: Shared>(&self, cache: T) -> T {
        for key in self.first_keys(Work::Churn) {
            cache.put(key);
        }
        cache
    }

    /// Returns a contestant that looks up the keys of `through` in order. It has already made
    /// enough lookups to fill its cache.
    fn replaying(
        &self,
        name: &str,
        look_up: impl AsyncFn(u64) -> bool + Send + Sync + 'static,
    ) -> Contestant {
        let keys = Arc::clone(&self.through);
        let position = AtomicUsize::new(0);
        let contestant = Contestant::calling(name, async move || {
            // Only one thread runs this, so keep the cost of an atomic addition out of the result.
            let at = position.load(Ordering::Relaxed);
            position.store((at + 1) % LENGTH, Ordering::Relaxed);
            look_up(keys[at]).await
        });

        contestant.run(Span { first: 0, count: 10 * self.capacity });
        contestant
    }

    fn shared<T: Shared>(&self, name: &str, work: Work, cache: T) -> Contestant {
        let feed = self.clone();
        let through = |cache: &T, key| {
            if !cache.contains(key) {
                cache.put(key);
            }
            true
        };

        for key in self.first_keys(work) {
            through(&cache, key);
        }

        match work {
            Work::Hit => Contestant::each(name, move |at| cache.contains(feed.hits[at % LENGTH])),
            Work::ReadThrough => {
                Contestant::each(name, move |at| through(&cache, feed.through[at % LENGTH]))
            }
            Work::Churn => Contestant::each(name, move |_| {
                cache.put(new_key());
                true
            }),
            Work::Replace => Contestant::each(name, move |at| {
                cache.put(feed.hits[at % LENGTH]);
                true
            }),
        }
    }
}

/// Returns a key that no thread has used before.
fn new_key() -> u64 {
    static THREADS: AtomicU64 = AtomicU64::new(1);
    thread_local! {
        static NEXT: Cell<u64> = Cell::new(THREADS.fetch_add(1, Ordering::Relaxed) << 40);
    }
    NEXT.set(NEXT.get() + 1);
    mix(NEXT.get())
}

/// Implements `Shared` with the `get` and `insert` of a cache.
macro_rules! cache {
    ($($cache:ty;)+) => {$(
        impl Shared for $cache {
            #[inline]
            fn contains(&self, key: u64) -> bool {
                self.get(&key).is_some()
            }
            #[inline]
            fn put(&self, key: u64) {
                self.insert(key, key);
            }
        }
    )+};
}

cache! {
    Cache<u64, u64>;
    Quick;
    WeightedQuick;
    moka::sync::Cache<u64, u64>;
}

impl Shared for tinyufo::TinyUfo<u64, u64> {
    fn contains(&self, key: u64) -> bool {
        self.get(&key).is_some()
    }
    fn put(&self, key: u64) {
        tinyufo::TinyUfo::put(self, key, key, 1);
    }
}

impl Shared for foyer_memory::Cache<u64, u64> {
    fn contains(&self, key: u64) -> bool {
        self.get(&key).is_some()
    }
    fn put(&self, key: u64) {
        self.insert(key, key);
    }
}

fn ours(capacity: usize, policy: Eviction) -> Cache<u64, u64> {
    Cache::builder(capacity as u64).eviction(policy).build().expect("valid options")
}

type Quick = quick_cache::sync::Cache<u64, u64>;
type WeightedQuick = quick_cache::sync::Cache<u64, u64, ByValue>;

const SHARDED: &str = "quick_cache, 64 shards";

/// Creates a `quick_cache` with as many shards as our cache has on two cores.
pub(super) fn sharded(capacity: usize) -> Quick {
    sharded_with(UnitWeighter, capacity, capacity as u64)
}

fn sharded_with<W>(
    weighter: W,
    entries: usize,
    weight: u64,
) -> quick_cache::sync::Cache<u64, u64, W>
where
    W: Weighter<u64, u64> + Clone,
{
    let mut options = OptionsBuilder::new();
    options.shards(64).estimated_items_capacity(entries).weight_capacity(weight);
    let options = options.build().expect("valid options");

    let hasher = DefaultHashBuilder::default();
    quick_cache::sync::Cache::with_options(options, weighter, hasher, DefaultLifecycle::default())
}

#[derive(Clone)]
struct ByValue;

impl Weighter<u64, u64> for ByValue {
    fn weight(&self, _: &u64, value: &u64) -> u64 {
        weight_of(*value).into()
    }
}

/// A cache that counts its reads and evictions.
struct Counted {
    cache: Quick,
    misses: Counter,
    hits: Counter,
    evictions: Counter,
}

impl Shared for Counted {
    fn contains(&self, key: u64) -> bool {
        let is_hit = self.cache.get(&key).is_some();
        if is_hit { &self.hits } else { &self.misses }.increment(1);
        is_hit
    }
    fn put(&self, key: u64) {
        // Count one eviction, because each timed insertion puts a new key into a full cache.
        self.cache.put(key);
        self.evictions.increment(1);
    }
}

/// Measures the memory of a full cache.
fn memory(policy: Eviction, entries: usize) -> Case {
    fn full<T: Shared>(cache: T, entries: usize) -> T {
        (0..entries as u64).for_each(|rank| cache.put(mix(rank)));
        cache
    }

    Computed {
        name: format!("memory, {policy:?}"),
        unit: Unit::BytesPerEntry,
        ours: Figure::memory("voussoir", entries, move || full(ours(entries, policy), entries)),
        peers: vec![
            Figure::memory("quick_cache", entries, move || full(Quick::new(entries), entries)),
            Figure::memory("moka", entries, move || {
                let cache = full(moka::sync::Cache::new(entries as u64), entries);
                cache.run_pending_tasks();
                cache
            }),
        ],
    }
    .into()
}
