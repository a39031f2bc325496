//! Threads and canceled tasks run random operations on one cache, while user code panics at random.
//! The cache's total weight must stay exact. Unless a `Drop` panics, no call may hang, and nothing
//! may leak.
//!
//! A seed determines the options and the operations, but not how the threads interleave.

use std::cell::RefCell;
use std::future::{pending, ready};
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select;
use parking_lot::Mutex;
use test_support::size;
use tokio::runtime;
use tokio::task::JoinSet;
use voussoir_cache::{Cache, CacheEvent, Eviction, ManualClock, Update, WeakCache};
use voussoir_core::internal::Random;

use crate::support::{POLICIES, Polled, SEC, YieldTimes, run, run_all};

/// A kind of user code that can panic.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Code {
    /// Loaders, observers, and the other closures.
    Closure,
    Clone,
    HashOrEq,
    Drop,
}

/// The sets of user code that can panic. The test plays many scenarios, each with one of these
/// sets.
const FAULTS: [&[Code]; 6] = [
    &[],
    &[Code::Closure, Code::Clone],
    &[Code::HashOrEq],
    &[Code::Closure, Code::Clone, Code::HashOrEq],
    &[Code::Drop],
    &[Code::Closure, Code::Clone, Code::HashOrEq, Code::Drop],
];

/// Decides for each call of user code whether it panics.
type Fault = Box<dyn FnMut(Code) -> bool>;

thread_local! {
    static FAULT: RefCell<Option<Fault>> = const { RefCell::new(None) };
}

fn perhaps_panic(code: Code) {
    if FAULT.with_borrow_mut(|fault| fault.as_mut().is_some_and(|panics| panics(code))) {
        // Unlike `panic!`, this prints nothing.
        resume_unwind(Box::new("intended"));
    }
}

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u32) as usize]
}

struct Key(u64);

impl Clone for Key {
    fn clone(&self) -> Self {
        perhaps_panic(Code::Clone);
        Self(self.0)
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        perhaps_panic(Code::HashOrEq);
        self.0 == other.0
    }
}

impl Eq for Key {}

impl Hash for Key {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        perhaps_panic(Code::HashOrEq);

        // Break the hash function on purpose, so that some keys collide, and others get a different
        // hash each time.
        match self.0 % 50 {
            10 => hasher.write_u64(10),
            11 => hasher.write_u64(Random::from_entropy().next_u64()),
            _ => hasher.write_u64(self.0),
        }
    }
}

/// A leak detector. Each value and each error holds a clone, so the reference count shows whether
/// any are still alive.
type Token = Arc<()>;

struct Value {
    weight: u64,
    token: Token,
}

impl Clone for Value {
    fn clone(&self) -> Self {
        perhaps_panic(Code::Clone);
        Self { weight: self.weight, token: Arc::clone(&self.token) }
    }
}

impl Drop for Value {
    fn drop(&mut self) {
        // Do not panic during unwinding, because a second panic in a destructor would abort the
        // process.
        if !thread::panicking() {
            perhaps_panic(Code::Drop);
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Options {
    faults: &'static [Code],
    /// How many values of `usual_weight` fit into the cache.
    entries: u64,
    /// The typical weight of a value, or `None` if the cache has no weigher.
    usual_weight: Option<u64>,
    /// Whether some loads never finish. If so, all async callers give up after a few polls.
    /// Otherwise, half of the async callers wait until their load ends.
    loads_can_hang: bool,
}

impl Options {
    /// Returns the capacity with which the cache is built.
    fn capacity(&self) -> u64 {
        self.entries * self.usual_weight.unwrap_or(1)
    }
}

/// A cache under test, and the state that the test's threads and tasks share.
#[derive(Clone)]
struct Scene {
    options: Options,
    cache: Cache<Key, Value>,
    clock: ManualClock,
    token: Token,
    removed_weight: Arc<AtomicU64>,
}

impl Scene {
    fn new(faults: &'static [Code], random: &mut Random) -> Self {
        let options = Options {
            faults,
            entries: pick(random, &[8, 40, 1100, 5000]),
            usual_weight: pick(random, &[None, Some(1), Some(200), Some(4 << 20)]),
            // As the documentation of `Cache` says, a panicking `Drop` can leave callers waiting,
            // so treat that like a load that hangs.
            loads_can_hang: random.below(2) == 0 || faults.contains(&Code::Drop),
        };
        let clock = ManualClock::new();
        let any_policy = pick(random, &POLICIES);

        let mut builder = Cache::builder(options.capacity())
            .eviction(pick(random, &[Eviction::S3Fifo, any_policy]))
            .max_shards(pick(random, &[1, 2, 64, 64]))
            .ttl(60 * SEC)
            .keep_stale(100 * SEC)
            .background_timeout(2 * SEC)
            .clock(&clock);
        if options.usual_weight.is_some() {
            builder = builder.weigher(|_, value: &Value| {
                perhaps_panic(Code::Closure);
                value.weight
            });
        }
        if random.below(2) == 0 {
            builder = builder.tti(30 * SEC).jitter(0.3);
        }
        if random.below(2) == 0 {
            builder = builder.refresh_ahead(30 * SEC);
        }
        if random.below(2) == 0 {
            builder = builder.ttl_by(|key: &Key, _| {
                perhaps_panic(Code::Closure);
                if key.0 % 7 == 6 { SEC * (key.0 % 3) as u32 } else { Duration::MAX }
            });
        }

        let own_cache = Arc::new(OnceLock::new());
        let removed_weight = Arc::default();
        let observer = observer(Arc::clone(&own_cache), Arc::clone(&removed_weight));
        let cache = builder.observer(observer).build().unwrap();
        own_cache.set(cache.downgrade()).unwrap();

        Self { options, cache, clock, token: Token::default(), removed_weight }
    }

    fn value(&self, weight: u64) -> Value {
        Value { weight, token: Arc::clone(&self.token) }
    }

    fn draw_weight(&self, random: &mut Random) -> u64 {
        let Some(usual) = self.options.usual_weight else { return 1 };
        match random.below_u64(self.options.entries.min(200) * 2) {
            0 => random.below_u64(self.options.capacity() + 2),
            1 => u64::MAX,
            2 => 0,
            _ => random.below_u64(2 * usual + 1),
        }
    }

    fn draw_capacity(&self, random: &mut Random) -> u64 {
        match random.below(20) {
            0 => 0,
            1 => u64::MAX,
            _ => random.below_u64(2 * self.options.capacity()) >> random.below(3),
        }
    }

    /// Runs the random operations of one thread, and waits for the tasks that they start.
    fn work(&self, seed: u64) {
        let faults = self.options.faults;
        let mut fault_random = Random::seeded(!seed);
        let fault = move |code| faults.contains(&code) && fault_random.below(50) == 0;
        let runtime = runtime::Builder::new_current_thread().build().unwrap();

        FAULT.set(Some(Box::new(fault)));
        runtime.block_on(async {
            let mut random = Random::seeded(seed);
            let mut tasks = JoinSet::new();
            for _ in 0..size(1000, 4000) {
                _ = catch_unwind(AssertUnwindSafe(|| self.act(&mut random, &mut tasks)));
                YieldTimes(pick(&mut random, &[0, 0, 1])).await;
            }
            while tasks.join_next().await.is_some() {}
        });
        FAULT.set(None);
    }

    fn act(&self, random: &mut Random, tasks: &mut JoinSet<()>) {
        let cache = &self.cache;
        let rank = random.below_u64(3 * self.options.entries) >> random.below(10);
        let key = Key(rank);
        let weight = self.draw_weight(random);
        if random.below(25) == 0 {
            self.clock.advance(SEC);
        }

        match random.below(4000) {
            0 => cache.clear(),
            1..3 => cache.retain(|key, _| {
                perhaps_panic(Code::Closure);
                key.0 % 5 != 0
            }),
            3..6 => cache.remove_expired(),
            6..20 => cache.set_capacity(self.draw_capacity(random)),
            20..200 => drop(cache.remove(&key)),
            200..500 => drop(cache.update(key, |_| {
                perhaps_panic(Code::Closure);
                match random.below(4) {
                    0 => Update::Keep,
                    1 => Update::Remove,
                    2 => Update::Change(self.value(weight)),
                    _ => Update::Insert(self.value(weight)),
                }
            })),
            500..800 => drop(cache.get_or_load(&key, |_| self.finish_load(weight, random))),
            800..2500 => drop(cache.insert(key, self.value(weight))),
            _ => drop(tasks.spawn(self.clone().call_and_perhaps_cancel(key, random.next_u64()))),
        }
    }

    async fn call_and_perhaps_cancel(self, key: Key, seed: u64) {
        let random = &mut Random::seeded(seed);
        let is_canceled = self.options.loads_can_hang || random.below(2) == 0;
        let patience = YieldTimes(random.below(10) as usize);

        let call = pin!(self.call(key, random));
        if is_canceled {
            select(call, patience).await;
        } else {
            call.await;
        }
    }

    async fn call(&self, key: Key, random: &mut Random) {
        let cache = &self.cache;
        let seed = random.next_u64();
        let load = |_| self.clone().load(seed);

        match random.below(7) {
            0 => drop(cache.get_or_load_async(&key, load).await),
            1 => drop(cache.get_or_load_scoped_async(&key, load).await),
            2 => drop(cache.get_or_try_insert_async(&key, load).await),
            3 | 4 => {
                let keys = [Key(key.0 + 1), Key(key.0 + 2), key];
                let load_first = |mut missing: Vec<Key>| async move {
                    let value = self.clone().load(seed).await?;
                    Ok::<_, Token>([(missing.remove(0), value)])
                };
                drop(cache.get_many_or_load_async(keys, load_first).await);
            }
            _ => drop(cache.get_or_stale_async(&key, SEC * random.below(2), load).await),
        }
    }

    async fn load(self, seed: u64) -> Result<Value, Token> {
        let random = &mut Random::seeded(seed);
        YieldTimes(random.below(4) as usize).await;
        if self.options.loads_can_hang && random.below(20) == 0 {
            pending::<()>().await;
        }

        self.finish_load(self.draw_weight(random), random)
    }

    fn finish_load(&self, weight: u64, random: &mut Random) -> Result<Value, Token> {
        perhaps_panic(Code::Closure);
        if random.below(4) == 0 { Err(Arc::clone(&self.token)) } else { Ok(self.value(weight)) }
    }

    /// Asserts that `get_or_load`, `get_or_load_async`, and `get_or_load_scoped_async` still work.
    /// No other load is running, so none of these calls should have to wait.
    fn assert_that_loads_work(&self) {
        let load = |_| ready(Ok::<_, ()>(self.value(1)));
        for key in (0..40).map(Key) {
            self.clock.advance(200 * SEC);
            assert!(run(self.cache.get_or_load_async(&key, load)).is_ok());
            self.clock.advance(200 * SEC);
            assert!(run(self.cache.get_or_load_scoped_async(&key, load)).is_ok());
            self.clock.advance(200 * SEC);
            assert!(self.cache.get_or_load(&key, |key| load(key).into_inner()).is_ok());
        }
    }

    /// Asserts that the cache's recorded weight equals the total weight of its entries. `weight`
    /// never reports more than the capacity, which could hide a total that is too high, so this
    /// also checks that `weight` is 0 after emptying the cache.
    fn assert_that_the_weight_is_exact(&self) {
        let recorded = self.cache.weight();
        self.removed_weight.store(0, Relaxed);
        self.cache.retain(|_, _| false);

        assert_eq!(self.removed_weight.load(Relaxed), recorded, "the weight has drifted");
        assert_eq!(self.cache.weight(), 0, "the weight has drifted");
    }

    fn assert_that_early_retries_work(&self) {
        let key = Key(2);
        self.cache.insert(key.clone(), self.value(1));
        self.clock.advance(61 * SEC);
        _ = run(self.cache.get_or_stale_async(&key, SEC, |_| ready(Err(()))));

        self.clock.advance(2 * SEC);
        let load = |_| ready(Ok::<_, ()>(self.value(1)));
        let retried = run(self.cache.get_or_stale_async(&key, SEC, load));
        assert!(retried.is_ok_and(|found| !found.is_stale), "the permit for early retries is lost");
    }

    fn assert_that_nothing_leaks(self) {
        let weak_cache = self.cache.downgrade();
        drop(self.cache);
        assert!(weak_cache.upgrade().is_none(), "the cache has leaked");

        // Skip this check if `Drop` can panic, because Rust leaks a function's return value when
        // one of its locals panics on drop (rust-lang/rust#47949).
        if !self.options.faults.contains(&Code::Drop) {
            assert_eq!(Arc::strong_count(&self.token), 1, "values or errors have leaked");
        }
    }
}

/// Returns an observer that adds up the removed weight, and sometimes calls its own cache.
fn observer(
    own_cache: Arc<OnceLock<WeakCache<Key, Value>>>,
    removed_weight: Arc<AtomicU64>,
) -> impl Fn(&CacheEvent<'_, Key, Value>) {
    move |event| {
        perhaps_panic(Code::Closure);
        let CacheEvent::Removed { key, value, .. } = event else { return };
        removed_weight.fetch_add(value.weight.max(1), Relaxed);

        // Only insert while faults are enabled. The final checks run without faults, and need the
        // cache to stay empty after they have emptied it.
        if key.0 % 20 == 3
            && FAULT.with_borrow(Option::is_some)
            && let Some(cache) = own_cache.get().and_then(WeakCache::upgrade)
        {
            cache.insert(Key(key.0 + 1), Value::clone(value));
        }
    }
}

fn play(faults: &'static [Code], seed: u64) {
    let random = &mut Random::seeded(seed);
    let scene = Scene::new(faults, random);
    println!("seed {seed}: {:?}", scene.options);

    // Fill the cache first, because the threads alone would not fill a large one.
    for key in (0..scene.options.entries).map(Key) {
        scene.cache.insert(key, scene.value(scene.options.usual_weight.unwrap_or(1)));
    }

    thread::scope(|scope| {
        let scene = &scene;
        for _ in 0..4 {
            let seed = random.next_u64();
            scope.spawn(move || scene.work(seed));
        }
    });

    scene.assert_that_the_weight_is_exact();
    scene.cache.set_capacity(scene.options.capacity());
    scene.assert_that_early_retries_work();
    scene.assert_that_loads_work();
    scene.assert_that_nothing_leaks();
}

#[test]
fn the_total_weight_stays_exact_and_the_cache_stays_usable_when_user_code_panics() {
    let scenes = size(18, 240);
    let seeds = test_support::seed()..;

    for (seed, faults) in seeds.zip(FAULTS.into_iter().cycle()).take(scenes) {
        let (report_end, end) = mpsc::channel();
        thread::spawn(move || {
            play(faults, seed);
            _ = report_end.send(());
        });

        match end.recv_timeout(120 * SEC) {
            Ok(()) => {}
            Err(RecvTimeoutError::Timeout) => panic!("seed {seed} hangs"),
            Err(RecvTimeoutError::Disconnected) => panic!("seed {seed} has failed"),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Method {
    Owned,
    Scoped,
    Stale,
}

async fn load_with(method: Method, cache: Cache<Key, u32>, result: Result<u32, ()>) {
    let load = |_| ready(result);
    match method {
        Method::Owned => drop(cache.get_or_load_async(&Key(1), load).await),
        Method::Scoped => drop(cache.get_or_load_scoped_async(&Key(1), load).await),
        Method::Stale => drop(cache.get_or_stale_async(&Key(1), SEC, load).await),
    }
}

/// Real threads rarely hit the window between a key's lookup and the start of its load. The
/// observer is told of the miss within that window, so this test makes a second call from inside
/// the observer.
#[test]
fn a_panic_in_a_keys_hash_eq_or_clone_leaves_no_other_caller_waiting() {
    for method in [Method::Owned, Method::Scoped, Method::Stale] {
        for result in [Ok(1), Err(())] {
            for harmless_calls in 0..10 {
                println!("{method:?} with {result:?}, a panic after {harmless_calls} calls");
                join_and_panic(method, result, harmless_calls);
            }
        }
    }
}

fn join_and_panic(method: Method, result: Result<u32, ()>, harmless_calls: u32) {
    let second_caller = Arc::new(Mutex::new(Vec::<Polled<_>>::new()));
    let joining = Arc::clone(&second_caller);
    let join = move |event: &CacheEvent<'_, Key, u32>| {
        // The second caller's miss calls this observer again while `joining` is locked. `try_lock`
        // skips that nested call.
        if let CacheEvent::Miss { .. } = event
            && let Some(mut callers) = joining.try_lock()
            && let Some(caller) = callers.first_mut()
        {
            _ = caller.poll();
            let mut calls = 0..;
            FAULT.set(Some(Box::new(move |_| calls.next() >= Some(harmless_calls))));
        }
    };

    let clock = ManualClock::new();
    let builder = Cache::builder(10).ttl(SEC).keep_stale(60 * SEC).background_timeout(SEC);
    let cache = builder.clock(&clock).observer(join).build().unwrap();
    cache.insert(Key(1), 0);
    clock.advance(2 * SEC);

    second_caller.lock().push(Polled::new(load_with(method, cache.clone(), result).boxed()));
    _ = catch_unwind(AssertUnwindSafe(|| run(load_with(method, cache, result))));
    assert!(FAULT.take().is_some(), "the second caller has not joined");

    let waiting = std::mem::take(&mut *second_caller.lock());
    run_all(waiting);
}
