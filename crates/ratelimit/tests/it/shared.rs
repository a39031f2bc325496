//! Limits that several processes share through a store.

use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use voussoir_core::{ManualClock, Nanos};
use voussoir_ratelimit::client_key::ClientKey;
use voussoir_ratelimit::rules::{Rule, RuleKey, RuleOrder, RuleSet};
use voussoir_ratelimit::shared::{
    LimitStore, SharedLimiter, SharedRules, StoreEntry, StoreReply, WhenDown,
};
use voussoir_ratelimit::{Limit, TokenBucket};

use crate::support::{MemoryStore, RequestInfo};

/// A store that counts how often it is asked, and can be down.
#[derive(Clone)]
struct Store {
    memory: MemoryStore,
    checks: Arc<AtomicU32>,
    is_down: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Down;

impl fmt::Display for Down {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("down")
    }
}

impl std::error::Error for Down {}

impl Store {
    fn new(clock: &ManualClock) -> Self {
        let memory = MemoryStore::with_clock(clock.clone());
        Self { memory, checks: Arc::default(), is_down: Arc::default() }
    }

    fn checks(&self) -> u32 {
        self.checks.load(Ordering::Relaxed)
    }

    fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::Relaxed);
    }
}

impl LimitStore for Store {
    type Error = Down;

    async fn check(&self, entries: &[StoreEntry], cost: u32) -> Result<StoreReply, Down> {
        self.checks.fetch_add(1, Ordering::Relaxed);
        if self.is_down.load(Ordering::Relaxed) {
            return Err(Down);
        }
        self.memory.check(entries, cost).await.map_err(|never| match never {})
    }

    async fn reset(&self, entries: &[StoreEntry]) -> Result<(), Down> {
        self.memory.reset(entries).await.map_err(|never| match never {})
    }
}

fn limit(text: &str) -> Limit {
    text.parse().unwrap()
}

fn clock() -> ManualClock {
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1_797_000_000));
    clock
}

#[tokio::test]
async fn processes_share_a_limit() {
    let clock = clock();
    let store = Store::new(&clock);
    let process = || SharedLimiter::builder(store.clone(), limit("10/min")).clock(clock.clone());
    let processes: Vec<_> = (0..4).map(|_| process().build().unwrap()).collect();
    for _ in 0..3 {
        let mut allowed = 0;
        for request in 0..100 {
            allowed += u32::from(processes[request % 4].check("ada").await.is_allowed());
        }
        assert_eq!(allowed, 10);
        clock.advance(Duration::from_secs(60));
    }
}

#[tokio::test]
async fn a_denied_client_costs_one_question_per_retry_time() {
    let clock = clock();
    let store = Store::new(&clock);
    let limiter = SharedLimiter::builder(store.clone(), limit("1/s burst 5")).clock(clock.clone());
    let limiter = limiter.build().unwrap();
    let mut allowed = 0;
    for _ in 0..10 {
        for _ in 0..1_000 {
            allowed += u32::from(limiter.check("eve").await.is_allowed());
        }
        clock.advance(Duration::from_secs(1));
    }
    assert_eq!(allowed, 5 + 9);
    assert_eq!(store.checks(), 5 + 9);
    assert!(limiter.check("eve").await.is_allowed());
    let denied = limiter.check("eve").await;
    assert_eq!((store.checks(), denied.is_allowed()), (5 + 10, false));
    assert_eq!(denied.retry_after(), Some(Duration::from_secs(1)));
}

#[tokio::test]
async fn several_limits_count_all_or_nothing() {
    let clock = clock();
    let limiter = SharedLimiter::builder(Store::new(&clock), limit("2/s")).and(limit("log 3/h"));
    let limiter = limiter.clock(clock.clone()).build().unwrap();
    assert!(limiter.check("ada").await.is_allowed());
    assert!(limiter.check("ada").await.is_allowed());
    assert_eq!(limiter.check("ada").await.limit_index(), 0);
    clock.advance(Duration::from_secs(2));
    assert!(limiter.check("ada").await.is_allowed());
    assert_eq!(limiter.check("ada").await.limit_index(), 1);
}

#[tokio::test]
async fn each_policy_decides_while_the_store_is_down() {
    let clock = clock();
    let store = Store::new(&clock);
    let with = |when_down| {
        let limiter = SharedLimiter::builder(store.clone(), limit("8/min")).when_down(when_down);
        limiter
            .prefix(format!("{when_down:?}").replace(['{', '}'], ""))
            .clock(clock.clone())
            .build()
    };
    let (allow, deny) = (with(WhenDown::Allow).unwrap(), with(WhenDown::Deny).unwrap());
    let local = with(WhenDown::Local { nodes: 2 }).unwrap();
    for _ in 0..4 {
        assert!(local.check("ada").await.is_allowed());
    }
    store.set_down(true);
    let decision = allow.check_n("ada", 8).await;
    assert!(decision.is_allowed());
    let decision = deny.check("ada").await;
    assert!(!decision.is_allowed());
    assert!(decision.retry_after().is_some());
    // 4 of 8 are left, and this process may use half of them.
    let mut allowed = 0;
    for _ in 0..10 {
        let decision = local.check("ada").await;
        allowed += u32::from(decision.is_allowed());
    }
    assert_eq!(allowed, 2);
    // Afterwards, the state of the store counts again.
    store.set_down(false);
    let decision = local.check("ada").await;
    assert_eq!(decision.remaining(), 3);
}

#[tokio::test]
async fn a_small_limit_still_allows_something_alone() {
    let clock = clock();
    let store = Store::new(&clock);
    let limiter = SharedLimiter::builder(store.clone(), limit("3/min")).clock(clock.clone());
    let limiter = limiter.when_down(WhenDown::Local { nodes: 10 }).build().unwrap();
    store.set_down(true);
    assert!(limiter.check("ada").await.is_allowed());
    assert!(!limiter.check("ada").await.is_allowed());
    clock.advance(Duration::from_secs(60));
    assert!(limiter.check("ada").await.is_allowed());
}

#[tokio::test]
async fn prepaid_tokens_never_exceed_the_limit() {
    for seed in 1..20_u64 {
        let clock = clock();
        let store = Store::new(&clock);
        let bucket = TokenBucket::per_second(10).burst(100);
        let process = || {
            let limiter = SharedLimiter::builder(store.clone(), bucket).prepaid(4, 10);
            limiter.clock(clock.clone()).build().unwrap()
        };
        let processes: Vec<_> = (0..4).map(|_| process()).collect();
        let mut random = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let mut times = Vec::new(); // milliseconds of all allowed requests
        let mut now = 0_u64;
        for _ in 0..4_000 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let step = [0, 0, 0, 5, 50, 3_000][(random >> 60) as usize % 6];
            clock.advance(Duration::from_millis(step));
            now += step;
            if processes[(random >> 40) as usize % 4].check("ada").await.is_allowed() {
                times.push(now);
            }
        }
        for (first, start) in times.iter().enumerate() {
            for (last, end) in times.iter().enumerate().skip(first + 100) {
                let count = (last - first + 1) as u64;
                assert!(count * 100 <= 100 * 100 + (end - start), "seed {seed}: {count} requests");
            }
        }
        assert!(store.checks() < 4_000 / 2, "seed {seed}: {} checks", store.checks());
    }
}

#[tokio::test]
async fn prepaid_tokens_save_questions_below_the_rate() {
    let clock = clock();
    let store = Store::new(&clock);
    let limiter = SharedLimiter::builder(store.clone(), limit("1000/s burst 400")).prepaid(4, 50);
    let limiter = limiter.clock(clock.clone()).build().unwrap();
    for _ in 0..10_000 {
        assert!(limiter.check("ada").await.is_allowed());
        clock.advance(Duration::from_millis(2));
    }
    assert!(store.checks() <= 2 * 10_000 / 50, "{} checks", store.checks());
}

#[tokio::test]
async fn prepaid_tokens_of_a_window_end_with_it() {
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1_797_000_000));
    let store = Store::new(&clock);
    let process = || {
        let limiter = SharedLimiter::builder(store.clone(), limit("fixed 20/min")).prepaid(2, 10);
        limiter.clock(clock.clone()).build().unwrap()
    };
    let (one, other) = (process(), process());
    assert!(one.check("ada").await.is_allowed()); // holds 9 more
    clock.advance(Duration::from_secs(60));
    let mut allowed = 0;
    for _ in 0..30 {
        allowed += u32::from(other.check("ada").await.is_allowed());
        allowed += u32::from(one.check("ada").await.is_allowed());
    }
    assert_eq!(allowed, 20);
}

#[tokio::test]
async fn reset_gives_a_client_its_whole_limit() {
    let clock = clock();
    let limiter = SharedLimiter::builder(Store::new(&clock), limit("2/h")).clock(clock.clone());
    let limiter = limiter.build().unwrap();
    assert!(limiter.check_n("ada", 2).await.is_allowed());
    assert!(!limiter.check("ada").await.is_allowed());
    limiter.reset("ada").await.unwrap();
    assert!(limiter.check_n("ada", 2).await.is_allowed());
}

#[tokio::test]
async fn rules_decide_like_those_of_one_process() {
    let clock = clock();
    let rules = |order| {
        let rule = |name: &str, text: &str, key| Rule::new(name, limit(text), key);
        let rules = [
            rule("client", "3/min", RuleKey::client()).method("POST"),
            rule("all", "5/min", RuleKey::all()),
        ];
        RuleSet::new(order, rules).unwrap()
    };
    for order in [RuleOrder::FirstMatch, RuleOrder::AllMatch] {
        let store = Store::new(&clock);
        let build = || {
            SharedRules::builder(store.clone(), rules(order))
                .secret("x")
                .clock(clock.clone())
                .build()
                .unwrap()
        };
        let shared = [build(), build()];
        let local = voussoir_ratelimit::rules::RuleLimiter::builder(rules(order))
            .clock(clock.clone())
            .build()
            .unwrap();
        for step in 0..200_usize {
            let client = ClientKey::new(Ipv4Addr::from([192, 0, 2, (step % 7 % 3) as u8]).into());
            let request = RequestInfo {
                method: ["GET", "POST"][step % 2],
                client: Some(client),
                ..RequestInfo::default()
            };
            let (ours, theirs) = (shared[step % 2].check(&request).await, local.check(&request));
            let figures = |it: voussoir_ratelimit::rules::RuleDecision| {
                (
                    it.is_allowed(),
                    it.rule_index(),
                    it.retry_after(),
                    it.decision().map(|it| it.remaining()),
                )
            };
            assert_eq!(figures(ours), figures(theirs), "{order:?}, request {step}");
            clock.advance(Duration::from_secs(step as u64 % 5));
        }
    }
}
