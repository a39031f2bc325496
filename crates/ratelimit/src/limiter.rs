//! The handle. A check hashes the key, locks its shard, finds its state in a [`Table`], and lets the [`Plan`] decide.

use std::fmt;
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Duration;

use crossbeam_utils::CachePadded;
use parking_lot::Mutex;
use voussoir_core::{Clock, ConfigError};

use crate::decision::{Decision, Denied};
use crate::observe::{LimiterEvent, Observer};
use crate::plan::{self, Plan};
use crate::state::{Algorithm, State};
use crate::table::{self, Table};
use crate::until_ready::WaitLines;

pub(crate) const DEFAULT_MAX_KEYS: usize = 1_000_000;

/// A rate limiter with a separate count for each key, such as a user, an address, or an API key.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use voussoir::ratelimit::{RateLimiter, TokenBucket};
///
/// let limiter = RateLimiter::new(TokenBucket::per_minute(2));
/// assert!(limiter.check_n("ada", 2).is_allowed());
/// assert!(!limiter.check("ada").is_allowed());
/// assert!(limiter.check("bob").is_allowed());
/// ```
///
/// Clones share their counts. For one limit for everybody, use a constant key: `check("all")`. For options, use
/// [`builder`](Self::builder).
///
/// # Keys
///
/// The limiter stores only a 64-bit hash of each key, with a secret seed. So long keys need no more memory
/// than short ones, and it is very unlikely that two keys share a limit.
///
/// `&str`, `String`, and `Arc<str>` are the same key, but an `IpAddr` and its text are different keys.
/// `RateLimitLayer` uses text, such as `"203.0.113.7"`.
///
/// # Memory is bounded
///
/// Each plan holds at most [`max_keys`](crate::RateLimiterBuilder::max_keys) keys. Each new key evicts a few
/// idle ones. **A key that is being limited is never evicted**: a flood of new keys cannot reset an
/// attacker's limit. New keys without room share one limit: they slow each other down, but not the keys
/// that have room.
///
/// If the clock is set back, keys wait no longer than after using up their limit and their debt.
#[derive(Clone)]
pub struct RateLimiter {
    shared: Arc<Shared>,
    /// The plan of the methods that take none.
    plan: Option<Arc<str>>,
}

struct Shared {
    /// A power of two of shards, each with one table for each plan.
    shards: Box<[CachePadded<Mutex<Vec<Table>>>]>,
    hasher: ahash::RandomState,
    clock: Clock,
    /// The nanoseconds from the time of `clock` to the time of day.
    offset: i64,
    observer: Observer,
    waiting: WaitLines,
    /// Locked during `reconfigure` and `set_max_keys`, so that all shards end with the same options.
    plans: Mutex<Vec<Plan>>,
}

impl RateLimiter {
    /// Creates a limiter with one limit or [`Plan`], and default options. A limit of 0 denies everything.
    pub fn new(plan: impl Into<Plan>) -> Self {
        Self::with_options(vec![plan.into()], DEFAULT_MAX_KEYS, Clock::system(), Observer::new())
    }

    /// Decides on a request of cost 1 for `key`, and counts it if it is allowed.
    #[inline]
    pub fn check(&self, key: &(impl Hash + ?Sized)) -> Decision {
        self.check_n(key, 1)
    }

    /// Decides on a request of cost `n` for `key`, and counts it if it is allowed.
    ///
    /// A cost above the limit is never allowed, see [`Decision::exceeds_capacity`]. A cost of 0 always is.
    #[inline]
    pub fn check_n(&self, key: &(impl Hash + ?Sized), n: u32) -> Decision {
        self.check_plan(key, None, n)
    }

    /// Like [`check_n`](Self::check_n), but with the limits of a [`Plan`]. An unknown plan counts as the first one.
    #[inline]
    pub fn check_plan(&self, key: &(impl Hash + ?Sized), plan: Option<&str>, n: u32) -> Decision {
        if !self.shared.observer.is_empty() {
            return self.check_and_notify(key, plan, n).0;
        }
        self.update(self.hash(key), plan, |plan, state, now| plan.check(state, now, n))
    }

    /// Returns the decision on a request of cost 1 for `key` without counting it.
    pub fn peek(&self, key: &(impl Hash + ?Sized)) -> Decision {
        self.update(self.hash(key), None, |plan, state, now| plan.decide(state, now, 1))
    }

    /// Waits until a request of cost 1 for `key` is allowed, and counts it.
    ///
    /// Callers with the same key are served in the order in which they called; different keys do
    /// not wait for each other. No tokens are reserved while you wait: if you drop the future,
    /// nothing was taken. If a future is first in line but nobody polls it, the others pass it.
    /// [`check`](Self::check) does not wait in line, so it can pass the waiting callers.
    ///
    /// With a limit of 0, it waits for [`reconfigure`](Self::reconfigure). To set a deadline, use the timeout
    /// of your runtime.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
    /// # #[tokio::main(flavor = "current_thread")] async fn main() {
    /// use voussoir::ratelimit::{RateLimiter, TokenBucket};
    ///
    /// let limiter = RateLimiter::new(TokenBucket::per_second(10).burst(1));
    /// let start = std::time::Instant::now();
    /// for host in ["a.example", "b.example", "a.example", "b.example"] {
    ///     limiter.until_ready(host).await;
    /// }
    /// assert!(start.elapsed().as_millis() >= 100);
    /// # }
    /// ```
    pub async fn until_ready(&self, key: &(impl Hash + ?Sized)) {
        let _ = self.wait(self.hash(key), 1, |_| false).await;
    }

    /// Like [`until_ready`](Self::until_ready), but for a request of cost `n`.
    ///
    /// # Errors
    ///
    /// Returns [`Denied`] at once if `n` is more than the limit ever grants.
    pub async fn until_ready_n(&self, key: &(impl Hash + ?Sized), n: u32) -> Result<(), Denied> {
        self.wait(self.hash(key), n, Decision::exceeds_capacity).await.into_result().map(drop)
    }

    /// Returns `n` tokens to `key` for a request that was counted but not served. The key never gets more than
    /// its whole limit. The tokens of a key without room return to the limit that such keys share.
    pub fn refund(&self, key: &(impl Hash + ?Sized), n: u32) {
        self.refund_plan(key, None, n);
    }

    /// Takes `n` tokens from `key` without asking, or as many as there are.
    ///
    /// Use it for a cost that is known only afterwards, such as the bytes of a response. A token bucket with a
    /// [debt](crate::TokenBucket::debt) goes below zero, and allows no requests until the debt is paid.
    pub fn force_consume(&self, key: &(impl Hash + ?Sized), n: u32) {
        self.update(self.hash(key), None, |plan, state, now| plan.consume(state, now, n));
    }

    /// Returns a clone whose methods use the plan `name` instead of the first plan, as in
    /// `limiter.for_plan("pro").refund("ada", 1)`.
    pub fn for_plan(&self, name: &str) -> Self {
        Self { shared: Arc::clone(&self.shared), plan: Some(name.into()) }
    }

    /// Replaces all plans while the limiter is in use. Used tokens stay used, so nobody gets a second burst.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
    /// use voussoir::ratelimit::{RateLimiter, TokenBucket};
    ///
    /// let limiter = RateLimiter::new(TokenBucket::per_day(100));
    /// assert!(limiter.check_n("ada", 60).is_allowed());
    /// limiter.reconfigure(vec![TokenBucket::per_day(200).into()])?;
    /// assert_eq!(limiter.check("ada").remaining(), 139);
    /// # Ok::<(), voussoir_ratelimit::ConfigError>(())
    /// ```
    ///
    /// A plan takes over the counts of the old plan with its name. The first plan and new plans also take over
    /// those of the old first plan and of removed plans. Each limit continues the old limit with the closest
    /// period. Tokens above its capacity can be forgiven, and `unlimited` and `blocked` count nothing.
    ///
    /// It visits every key, but locks only a small part of them at a time.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no plan, or if a name is repeated or [invalid](Plan::new). The limiter then
    /// keeps its plans.
    pub fn reconfigure(&self, plans: Vec<Plan>) -> Result<(), ConfigError> {
        plan::validate(&plans)?;
        let mut current = self.shared.plans.lock();
        if *current == plans {
            return Ok(());
        }
        let empty = empty_tables(&plans, self.shared.shards[0].lock()[0].max_keys);
        for shard in &self.shared.shards {
            let mut tables = shard.lock();
            *tables = table::reconfigured(&mut tables, &empty, self.now());
        }
        *current = plans;
        drop(current);
        self.shared.waiting.retry_all();
        Ok(())
    }

    /// Changes [`max_keys`](crate::RateLimiterBuilder::max_keys) while the limiter is in use. All keys keep their
    /// counts. Keys above a lower bound stay until they are idle.
    ///
    /// The number of shards stays. If you lower the bound to a few keys, new keys can fail to find the idle ones.
    ///
    /// # Errors
    ///
    /// Returns an error if `max_keys` is 0.
    pub fn set_max_keys(&self, max_keys: usize) -> Result<(), ConfigError> {
        if max_keys == 0 {
            return Err(ConfigError::new("max_keys", 0, "1 or more"));
        }
        let _plans = self.shared.plans.lock();
        for shard in &self.shared.shards {
            shard.lock().iter_mut().for_each(|table| table.max_keys = max_keys);
        }
        Ok(())
    }

    /// Forgets the requests of `key` in all plans. Returns whether the limiter held the key.
    pub fn remove(&self, key: &(impl Hash + ?Sized)) -> bool {
        let hash = self.hash(key);
        let mut was_held = false;
        for table in self.shard(hash).lock().iter_mut() {
            was_held |= table.remove(hash);
        }
        self.shared.waiting.retry_first(hash);
        was_held
    }

    /// Returns the number of keys in all plans, including idle keys that were not evicted yet.
    pub fn len(&self) -> usize {
        self.sum(Table::len)
    }

    /// Returns whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the memory of the limiter in bytes. It visits every key.
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.shared.shards) + self.sum(Table::memory_bytes)
    }

    pub(crate) fn with_options(
        plans: Vec<Plan>,
        max_keys: usize,
        clock: Clock,
        observer: Observer,
    ) -> Self {
        // A table that grows stops its shard, so there are many shards. But a new key evicts only keys of its
        // own shard, so each shard of a full limiter must have enough of them.
        let processors = available_parallelism().map_or(1, usize::from);
        let shards = (processors * 64).min(max_keys / 256).clamp(1, 1024).next_power_of_two();
        let empty = empty_tables(&plans, max_keys);
        let shared = Shared {
            shards: (0..shards).map(|_| Mutex::new(empty.clone()).into()).collect(),
            hasher: ahash::RandomState::new(),
            offset: clock.offset_to_time_of_day(),
            clock,
            observer,
            waiting: WaitLines::default(),
            plans: Mutex::new(plans),
        };
        Self { shared: Arc::new(shared), plan: None }
    }

    pub(crate) fn check_and_notify(
        &self,
        key: &(impl Hash + ?Sized),
        plan: Option<&str>,
        n: u32,
    ) -> (Decision, Plan) {
        let (decision, plan) = self.update(self.hash(key), plan, |plan, state, now| {
            (plan.check(state, now, n), plan.clone())
        });
        self.notify(decision, &plan);
        (decision, plan)
    }

    pub(crate) fn refund_plan(&self, key: &(impl Hash + ?Sized), plan: Option<&str>, n: u32) {
        let hash = self.hash(key);
        self.update(hash, plan, |plan, state, now| plan.refund(state, now, n));
        self.shared.waiting.retry_first(hash);
    }

    async fn wait(&self, hash: u64, n: u32, gives_up: fn(&Decision) -> bool) -> Decision {
        let attempt = |is_first| {
            self.update(hash, None, |plan, state, now| {
                let decision = plan.decide(state, now, n);
                let wait = if decision.is_allowed() {
                    decision.delay()
                } else {
                    decision.retry_after().unwrap_or(Duration::MAX)
                };
                if is_first && wait.is_zero() {
                    plan.consume(state, now, n);
                } else if !gives_up(&decision) {
                    return Err(wait);
                }
                Ok((decision, plan.clone()))
            })
        };
        let (decision, plan) = self.shared.waiting.wait(hash, &self.shared.clock, attempt).await;
        self.notify(decision, &plan);
        decision
    }

    /// Calls `change` with the plan, the state in which the key is counted, and the time.
    #[inline]
    fn update<R>(
        &self,
        hash: u64,
        plan: Option<&str>,
        change: impl Fn(&Plan, &mut State, u64) -> R,
    ) -> R {
        let plan = plan.or(self.plan.as_deref());
        // The processor cannot load the state while it reads the clock, so the clock comes first.
        let now = self.now();
        let mut tables = self.shard(hash).lock();
        let table = table::of_plan(&mut tables, plan);
        // Another thread can have passed this one. An older reading would look like a clock that was set back.
        table.time = if now < table.time { self.now() } else { now };
        if let Some((plan, state, now)) = table.find(hash) {
            return change(plan, state, now);
        }
        let result = table.update_new(hash, &change);
        drop(tables);
        result.unwrap_or_else(|| self.update_overflow(plan, change))
    }

    #[cold]
    fn update_overflow<R>(
        &self,
        plan: Option<&str>,
        change: impl Fn(&Plan, &mut State, u64) -> R,
    ) -> R {
        let mut tables = self.shared.shards[0].lock();
        let table = table::of_plan(&mut tables, plan);
        change(&table.plan, &mut table.overflow, self.now())
    }

    #[expect(clippy::manual_hash_one, reason = "on nightly, it differs for `str` and `Arc<str>`")]
    fn hash(&self, key: &(impl Hash + ?Sized)) -> u64 {
        let mut hasher = self.shared.hasher.build_hasher();
        key.hash(&mut hasher);
        hasher.finish()
    }

    #[inline]
    fn shard(&self, hash: u64) -> &Mutex<Vec<Table>> {
        // The tables use the lowest and the highest bits of the hash.
        &self.shared.shards[(hash >> 40) as usize & (self.shared.shards.len() - 1)]
    }

    /// Returns the time of day. It stands still in the year 2262, so that no algorithm overflows.
    #[inline]
    fn now(&self) -> u64 {
        let now = self.shared.clock.now().as_nanos();
        now.saturating_add_signed(self.shared.offset).min(u64::MAX / 2)
    }

    fn notify(&self, decision: Decision, plan: &Plan) {
        if decision.cost() > 0 {
            let event = LimiterEvent::new(decision, plan.name());
            self.shared.observer.notify(|observe| observe(&event));
        }
    }

    fn sum(&self, figure: fn(&Table) -> usize) -> usize {
        self.shared.shards.iter().map(|shard| shard.lock().iter().map(figure).sum::<usize>()).sum()
    }
}

fn empty_tables(plans: &[Plan], max_keys: usize) -> Vec<Table> {
    plans.iter().map(|plan| Table::new(plan.clone(), max_keys)).collect()
}

impl fmt::Debug for RateLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plans = self.shared.plans.lock().clone();
        f.debug_struct("RateLimiter").field("plans", &plans).finish_non_exhaustive()
    }
}
