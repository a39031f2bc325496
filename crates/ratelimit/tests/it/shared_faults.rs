//! Shared limits whose store answers late, only for some keys, or not at all.

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use voussoir_core::{ManualClock, Nanos};
use voussoir_ratelimit::Limit;
use voussoir_ratelimit::rules::{Rule, RuleKey, RuleOrder, RuleSet};
use voussoir_ratelimit::shared::{
    LimitStore, SharedLimiter, SharedLimiterBuilder, SharedRules, StoreEntry, StoreReply, WhenDown,
};

use crate::support::{MemoryStore, RequestInfo};

/// A store whose answers the test can withhold.
#[derive(Clone)]
struct Store {
    memory: MemoryStore,
    checks: Arc<AtomicU32>,
    /// Checks wait after they were counted.
    holds_replies: Arc<AtomicBool>,
    /// Fails for keys that contain this text.
    dead_node: Arc<Mutex<Option<&'static str>>>,
    /// The last question about the key `ada`.
    last_of_ada: Arc<Mutex<Vec<StoreEntry>>>,
}

impl Store {
    fn new(clock: &ManualClock) -> Self {
        Self {
            memory: MemoryStore::with_clock(clock.clone()),
            checks: Arc::default(),
            holds_replies: Arc::default(),
            dead_node: Arc::default(),
            last_of_ada: Arc::default(),
        }
    }

    fn hold_replies(&self, hold: bool) {
        self.holds_replies.store(hold, Ordering::Relaxed);
    }

    fn kill_node(&self, keys: &'static str) {
        *self.dead_node.lock().unwrap() = Some(keys);
    }

    /// Returns whether the store would allow a request of `ada`.
    async fn would_allow(&self, cost: u32) -> bool {
        let entries = self.last_of_ada.lock().unwrap().clone();
        let mut reply = self.memory.check(&entries, 0).await.unwrap();
        reply.decide(&entries, cost).is_allowed()
    }
}

impl LimitStore for Store {
    type Error = std::fmt::Error;

    async fn check(&self, entries: &[StoreEntry], cost: u32) -> Result<StoreReply, Self::Error> {
        self.checks.fetch_add(1, Ordering::Relaxed);
        let dead = *self.dead_node.lock().unwrap();
        if dead.is_some_and(|keys| entries.iter().any(|entry| entry.key.contains(keys))) {
            return Err(std::fmt::Error);
        }
        if entries[0].key.contains("ada") {
            *self.last_of_ada.lock().unwrap() = entries.to_vec();
        }
        let reply = self.memory.check(entries, cost).await;
        let holds_replies = || self.holds_replies.load(Ordering::Relaxed);
        poll_fn(|_| if holds_replies() { Poll::Pending } else { Poll::Ready(()) }).await;
        Ok(reply.unwrap())
    }

    async fn reset(&self, entries: &[StoreEntry]) -> Result<(), Self::Error> {
        self.memory.reset(entries).await.map_err(|never| match never {})
    }
}

fn start() -> (ManualClock, Store) {
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1_797_000_000));
    let store = Store::new(&clock);
    (clock, store)
}

fn builder(clock: &ManualClock, store: &Store, limit: &str) -> SharedLimiterBuilder<Store> {
    let limit: Limit = limit.parse().unwrap();
    SharedLimiter::builder(store.clone(), limit).clock(clock.clone())
}

#[tokio::test]
async fn keys_of_a_dead_node_stay_limited_while_other_nodes_answer() {
    let (clock, store) = start();
    let limiter = builder(&clock, &store, "10/h").when_down(WhenDown::Local { nodes: 1 });
    let limiter = limiter.build().unwrap();
    assert!(limiter.check("ada").await.is_allowed()); // this process learns the time of the store
    store.kill_node("eve");
    let mut allowed = 0;
    for _ in 0..100 {
        allowed += u32::from(limiter.check("eve").await.is_allowed());
        let _ = limiter.check("ada").await;
    }
    assert_eq!(allowed, 10);
}

#[tokio::test]
async fn a_reply_from_before_a_reset_does_not_deny_the_key_after_it() {
    let (clock, store) = start();
    let limiter = builder(&clock, &store, "1/h").build().unwrap();
    store.hold_replies(true);
    let mut late = Box::pin(limiter.check("ada"));
    assert!((&mut late).now_or_never().is_none());
    limiter.reset("ada").await.unwrap();
    store.hold_replies(false);
    assert!(late.await.is_allowed());
    assert!(limiter.check("ada").await.is_allowed());
}

#[tokio::test]
async fn a_reset_finds_the_key_by_its_text() {
    let (clock, store) = start();
    let limiter = builder(&clock, &store, "1/h").build().unwrap();
    for address in ["203.0.113.7", "2001:db8::7"] {
        let key: IpAddr = address.parse().unwrap();
        assert!(limiter.check(&key).await.is_allowed());
        assert!(!limiter.check(&key).await.is_allowed());
        limiter.reset(address).await.unwrap();
        assert!(limiter.check(&key).await.is_allowed());
    }
}

/// Processes whose store is down allow the limit together, if their number is right.
#[tokio::test]
async fn processes_without_the_store_stay_within_the_limit_together() {
    for limit in ["20/h", "leaky 20/h queue 19", "fixed 20/h", "sliding 20/h", "log 20/h"] {
        let (clock, store) = start();
        let process = || builder(&clock, &store, limit).when_down(WhenDown::Local { nodes: 4 });
        let processes: Vec<_> = (0..4).map(|_| process().build().unwrap()).collect();
        for process in &processes {
            assert!(process.check("ada").await.is_allowed());
        }
        store.kill_node("ada");
        let mut allowed = 4;
        for request in 0..100 {
            allowed += u32::from(processes[request % 4].check("ada").await.is_allowed());
        }
        assert!((12..=20).contains(&allowed), "{limit}: {allowed}");
    }
}

#[tokio::test]
async fn a_request_asks_a_dead_store_once() {
    let (clock, store) = start();
    for when_down in [WhenDown::Allow, WhenDown::Deny, WhenDown::Local { nodes: 1 }] {
        let limiter = builder(&clock, &store, "10/h burst 100").prepaid(4, 10);
        let limiter = limiter.when_down(when_down).build().unwrap();
        store.kill_node("ada");
        let before = store.checks.load(Ordering::Relaxed);
        for _ in 0..200 {
            let _ = limiter.check("ada").await;
        }
        assert_eq!(store.checks.load(Ordering::Relaxed) - before, 200, "{when_down:?}");
    }
}

#[tokio::test]
async fn a_request_that_costs_nothing_takes_no_tokens_in_advance() {
    let (clock, store) = start();
    let limiter = builder(&clock, &store, "10/h burst 30").prepaid(1, 10).build().unwrap();
    for _ in 0..5 {
        assert_eq!(limiter.check_n("ada", 0).await.remaining(), 20);
    }
}

#[cfg(feature = "http")]
#[tokio::test]
async fn a_process_takes_no_more_tokens_in_advance_while_it_holds_some() {
    use voussoir_ratelimit::http::RateLimit;

    let (clock, store) = start();
    let limiter = builder(&clock, &store, "10/h burst 40").prepaid(1, 10).build().unwrap();
    // Both futures exist before the first one has asked the store.
    let (first, second) = (limiter.check_async("ada", 1), limiter.check_async("ada", 1));
    assert_eq!(first.await.decision().unwrap().remaining(), 20);
    assert!(second.await.decision().unwrap().remaining() >= 19);
}

#[tokio::test]
async fn limits_without_a_state_do_not_ask_the_store() {
    let (clock, store) = start();
    let unlimited = builder(&clock, &store, "unlimited").build().unwrap();
    let blocked = builder(&clock, &store, "blocked").build().unwrap();
    for cost in [0, 1, u32::MAX] {
        assert!(unlimited.check_n("ada", cost).await.is_allowed());
        assert_eq!(blocked.check_n("ada", cost).await.is_allowed(), cost == 0);
    }
    assert_eq!(store.checks.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_key_cannot_be_that_of_a_limiter_with_a_longer_prefix() {
    let (clock, store) = start();
    let build = |prefix| builder(&clock, &store, "1/h").prefix(prefix).build().unwrap();
    let (api, login) = (build("api"), build("api:login"));
    assert!(api.check("login:ada").await.is_allowed());
    assert!(login.check("ada").await.is_allowed());
}

#[test]
fn settings_that_cannot_work_are_rejected() {
    let (clock, store) = start();
    let builder = |limit| builder(&clock, &store, limit);
    let twice = builder("log 5/h").and("log 5/h".parse::<Limit>().unwrap());
    let errors = [
        (twice, "invalid limits log 5/h: expected each limit once"),
        (
            builder("fixed 10/h").prepaid(2, 6),
            "invalid prepaid 10: expected a limit of at least 12",
        ),
        (
            builder("1/h").max_remembered_keys(0),
            "invalid max_remembered_keys 0: expected 1 or more",
        ),
        (builder("1/h").prefix(""), "invalid prefix \"\": expected a text without braces"),
    ];
    for (builder, error) in errors {
        assert_eq!(builder.build().unwrap_err().to_string(), error);
    }
}

/// A random number generator with a fixed seed.
struct Random(u64);

impl Random {
    fn one_of<T: Copy>(&mut self, values: &[T]) -> T {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        values[(self.0 >> 33) as usize % values.len()]
    }
}

/// Checks with costs of all kinds, late replies, and futures that are dropped.
#[tokio::test]
async fn random_checks_are_allowed_within_the_limit_and_denied_only_by_the_store() {
    let limits = ["20/s burst 60", "leaky 20/s queue 59", "fixed 20/s", "sliding 20/s", "log 20/s"];
    let mut remembered_denials = 0;
    for seed in 0..40 {
        let mut random = Random(seed);
        let limit = random.one_of(&limits);
        let (clock, store) = start();
        // The clock of the processes is another one.
        let local = ManualClock::new();
        local.set(Nanos::from_secs(random.one_of(&[0, 12_345, 1_797_000_001])));
        let is_prepaid = random.one_of(&[true, false]);
        let is_prepaid = is_prepaid && (limit.contains("burst") || limit.contains("fixed"));
        let remembered = random.one_of(&[1, 2, 1000]);
        let process = || {
            let builder = builder(&local, &store, limit).max_remembered_keys(remembered);
            let builder = if is_prepaid { builder.prepaid(3, 6) } else { builder };
            builder.build().unwrap()
        };
        let processes = [process(), process(), process()];
        let (mut allowed, mut time) = (0, 0);
        let mut waiting = Vec::new();
        for step in 0..2_000 {
            store.hold_replies(random.one_of(&[false, false, true]));
            let process = random.one_of(&[0, 1, 2]);
            let cost = random.one_of(&[0, 1, 1, 1, 3, 6, 7, 20, 61, u32::MAX]);
            let _ = processes[process].check(random.one_of(&["x", "y", "z"])).now_or_never();
            let checks = store.checks.load(Ordering::Relaxed);
            let mut check = Box::pin(processes[process].check_n("ada", cost));
            match (&mut check).now_or_never() {
                Some(decision) if decision.is_allowed() => allowed += u64::from(cost),
                Some(decision) if !decision.exceeds_capacity() => {
                    remembered_denials += u32::from(store.checks.load(Ordering::Relaxed) == checks);
                    let context = format!("{limit}, seed {seed}, step {step}: {decision:?}");
                    assert!(!store.would_allow(cost).await, "{context}");
                }
                Some(_) => {}
                None => waiting.push((check, cost)),
            }
            if random.one_of(&[true, false, false, false]) {
                store.hold_replies(false);
                for (check, cost) in waiting.drain(..) {
                    // Others are dropped after they were counted.
                    if random.one_of(&[true, false]) && check.await.is_allowed() {
                        allowed += u64::from(cost);
                    }
                }
            }
            let step = random.one_of(&[0, 0, 0, 0, 1, 40, 300, 2_000]);
            clock.advance(Duration::from_millis(step));
            local.advance(Duration::from_millis(step));
            time += step;
            // 20 per second above 60 at once, or above two windows: one can begin right after the start.
            let at_once = if limit.contains("60") || limit.contains("59") { 60 } else { 40 };
            let most = at_once * 1000 + 20 * time;
            assert!(allowed * 1000 <= most, "{limit}, seed {seed}: {allowed}");
        }
        assert!(allowed > 100, "{limit}, seed {seed}: {allowed}");
    }
    assert!(remembered_denials > 1000, "{remembered_denials}");
}

#[tokio::test]
async fn rules_without_a_limit_do_not_ask_the_store() {
    let (clock, store) = start();
    let rule = Rule::new("health", "unlimited".parse().unwrap(), RuleKey::all());
    let rules = RuleSet::new(RuleOrder::FirstMatch, [rule]).unwrap();
    let rules = SharedRules::builder(store.clone(), rules).secret("x").clock(clock).build();
    assert!(rules.unwrap().check(&RequestInfo::default()).await.is_allowed());
    assert_eq!(store.checks.load(Ordering::Relaxed), 0);
}
