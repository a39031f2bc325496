//! Rate limiters, compared with `governor` and `ratelimit`.
//!
//! All limiters have the same limit. It is either so high that nothing is denied, or used up for an hour.

mod rules;

use core::hint::black_box;
use core::num::NonZeroU32;
use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;
use std::hash::RandomState;

use governor::clock::{Clock as GovernorClock, DefaultClock, FakeRelativeClock, MonotonicClock};
use governor::{Quota, RateLimiter};
use voussoir::ratelimit::{
    FixedWindow, KeyedLimiter, LeakyBucket, Limit, LimitAlgorithm, Limiter, SlidingWindowCounter,
    SlidingWindowLog, TokenBucket,
};
use voussoir::time::{Nanos, QuantaClock, SystemClock};
use voussoir_core::internal::ReadClock;

use super::Area;
use super::core::{Hasher, Key};
use crate::harness::case::{Case, Computed, Contestant, Figure, Timed};
use crate::harness::floor::Floor;
use crate::harness::row::Unit;
use crate::inputs::{Inputs, Requests, numbers, strings};

/// The area.
pub const AREA: Area =
    Area { name: "ratelimit", about: "one limit, and one limit for each key", cases };

fn cases(inputs: &Inputs) -> Vec<Case> {
    let mut cases = Vec::new();
    for rule in [Rule::Plenty, Rule::UsedUp] {
        cases.extend(direct(rule));
    }
    cases.extend(algorithms());
    cases.extend(rules::cases());
    let by_number = Requests::zipf(numbers(inputs.large));
    let by_string = Requests::zipf(strings(inputs.large));
    for rule in [Rule::Plenty, Rule::UsedUp] {
        cases.extend(keyed("u64", &by_number, rule));
        cases.extend(keyed("String", &by_string, rule));
    }
    cases.push(memory("keyed u64, memory", &by_number));
    cases
}

/// The limit of a case.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// 2^32 − 1 requests at once, then one per second: no key becomes idle, so no limiter may drop its
    /// state.
    Plenty,
    /// One request per hour, which has been made.
    UsedUp,
}

impl Rule {
    fn verb(self) -> &'static str {
        if self == Self::Plenty { "allow" } else { "deny" }
    }

    fn period(self) -> Duration {
        if self == Self::Plenty { Duration::from_secs(1) } else { Duration::from_secs(3600) }
    }

    fn burst(self) -> NonZeroU32 {
        if self == Self::Plenty { NonZeroU32::MAX } else { NonZeroU32::MIN }
    }

    fn ours(self) -> TokenBucket {
        TokenBucket::new(1, self.period()).burst(self.burst().get())
    }

    fn governor(self) -> Quota {
        let quota = Quota::with_period(self.period()).expect("the period is not zero");
        quota.allow_burst(self.burst())
    }

    fn timed(self, name: String, ours: Contestant, peers: Vec<Contestant>) -> Timed {
        let case = Timed::new(name, ours, peers);
        if self == Self::Plenty { case } else { case.denied() }
    }

    /// Uses up the limit if it is one request, and creates a contestant.
    fn contestant(
        self,
        name: &str,
        check: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Contestant {
        if self == Self::UsedUp {
            check();
        }
        Contestant::each(name, move |_| check())
    }
}

fn direct(rule: Rule) -> [Case; 4] {
    let name = |clock| format!("direct {}, {clock}", rule.verb());
    // A refusal writes nothing, so it needs only the time and a load.
    let floor = |allow, deny| if rule == Rule::Plenty { allow } else { deny };
    let defaults = rule.timed(
        name("defaults"),
        ours(rule, SystemClock),
        vec![governor(rule, DefaultClock::default())],
    );
    let counter = rule.timed(
        name("quanta clock"),
        ours(rule, QuantaClock::new()),
        vec![governor(rule, DefaultClock::default())],
    );
    let system = rule.timed(
        name("std clock"),
        ours(rule, SystemClock),
        vec![governor(rule, MonotonicClock), ratelimit(rule, ratelimit::StdClock::new())],
    );
    let given = rule.timed(
        name("time given"),
        {
            let limiter = Limiter::builder(rule.ours()).build().expect("the limit is valid");
            let time = stopped();
            rule.contestant("voussoir", move || limiter.check_at(read(&time)).is_allowed())
        },
        // This clock of governor also reads an atomic word.
        vec![governor(rule, FakeRelativeClock::default()), ratelimit(rule, Stopped)],
    );
    [
        defaults.into(),
        counter.floor(floor(Floor::QuantaCas, Floor::Quanta)).allocations().into(),
        system.floor(floor(Floor::InstantCas, Floor::Instant)).into(),
        given.floor(floor(Floor::Cas, Floor::Load)).into(),
    ]
}

/// Creates a clock that stands still and is read from memory each time.
fn stopped() -> AtomicU64 {
    AtomicU64::new(Nanos::from_secs(1_000_000).as_nanos())
}

fn read(time: &AtomicU64) -> Nanos {
    Nanos::from_nanos(time.load(Ordering::Relaxed))
}

fn ours<C: ReadClock + Send + Sync + 'static>(rule: Rule, clock: C) -> Contestant {
    let limiter = Limiter::builder(rule.ours()).clock(clock).build().expect("the limit is valid");
    rule.contestant("voussoir", move || limiter.check().is_allowed())
}

fn governor<C>(rule: Rule, clock: C) -> Contestant
where
    C: GovernorClock + Send + Sync + 'static,
    C::Instant: Send + Sync,
{
    let limiter = RateLimiter::direct_with_clock(rule.governor(), clock);
    rule.contestant("governor", move || limiter.check().is_ok())
}

fn ratelimit<C: ratelimit::Clock + Send + Sync + 'static>(rule: Rule, clock: C) -> Contestant {
    let burst = rule.burst().get().into();
    let limiter = ratelimit::Builder::with_clock(1, clock)
        .period(rule.period())
        .max_tokens(burst)
        .initial_available(burst)
        .build()
        .expect("the limit is valid");
    rule.contestant("ratelimit", move || limiter.try_wait().is_ok())
}

/// A clock for `ratelimit` that stands still.
struct Stopped;

impl ratelimit::Clock for Stopped {
    fn elapsed(&self) -> Duration {
        black_box(Duration::from_secs(1_000_000))
    }
}

/// Compares our algorithms with our token bucket. Requests arrive evenly, just within the limit.
fn algorithms() -> Vec<Case> {
    const LIMIT: u32 = 1_000;
    const PERIOD: Duration = Duration::from_millis(1);
    fn evenly<A>(name: &str, algorithm: A) -> Contestant
    where
        A: LimitAlgorithm,
        Limiter<A>: Send + Sync + 'static,
    {
        let limiter = Limiter::builder(algorithm).build().expect("the limit is valid");
        let time = AtomicU64::new(1 << 50);
        Contestant::each(name, move |_| {
            let now = time.load(Ordering::Relaxed) + 1_200;
            time.store(now, Ordering::Relaxed);
            limiter.check_at(Nanos::from_nanos(now)).is_allowed()
        })
    }
    let counter = SlidingWindowCounter::new(LIMIT, PERIOD);
    let limit = format!("{LIMIT}/1ms").parse::<Limit>().expect("the limit is valid");
    [
        ("leaky bucket", evenly("voussoir", LeakyBucket::new(LIMIT, PERIOD))),
        ("fixed window", evenly("voussoir", FixedWindow::new(LIMIT, PERIOD))),
        ("sliding counter", evenly("voussoir", counter)),
        ("sliding log", evenly("voussoir", SlidingWindowLog::new(LIMIT, PERIOD))),
        ("parsed from text", evenly("voussoir", limit)),
    ]
    .map(|(name, ours)| {
        let bucket = evenly("our token bucket", TokenBucket::new(LIMIT, PERIOD));
        Timed::new(format!("even requests, {name}"), ours, vec![bucket]).single().into()
    })
    .into()
}

/// One limit for each key. Every key exists already.
fn keyed<K: Key>(kind: &str, requests: &Requests<K>, rule: Rule) -> Vec<Case> {
    let name = |form| format!("keyed {} {kind}, {form}", rule.verb());
    let (std, fast) = (RandomState::new(), foldhash::fast::RandomState::default());
    let same = rule.timed(
        name("std hasher"),
        ours_keyed(requests, rule, &std, QuantaClock::new()),
        governor_keyed(requests, rule, &std),
    );
    let mut cases = vec![same.floor(Floor::QuantaCas).allocations().into()];
    if rule == Rule::Plenty {
        let fair = rule.timed(
            name("foldhash"),
            ours_keyed(requests, rule, &fast, QuantaClock::new()),
            governor_keyed(requests, rule, &fast),
        );
        let defaults = rule.timed(
            name("defaults"),
            ours_keyed(requests, rule, &std, SystemClock),
            governor_keyed(requests, rule, &std),
        );
        cases.extend([fair.floor(Floor::QuantaCas).into(), defaults.into()]);
    }
    cases
}

fn ours_keyed<K: Key, S: Hasher, C: ReadClock + Send + Sync + 'static>(
    requests: &Requests<K>,
    rule: Rule,
    hasher: &S,
    clock: C,
) -> Contestant {
    let limiter = KeyedLimiter::<K>::builder(rule.ours()).hasher(hasher.clone()).clock(clock);
    let limiter = limiter.build().expect("the limit is valid");
    for key in requests.keys().iter() {
        let _ = limiter.check(key);
    }
    requests.contestant("voussoir", move |key| limiter.check(key).is_allowed())
}

/// The two stores of governor: `DashMap`, its default, and a `HashMap` in a mutex.
fn governor_keyed<K: Key, S: Hasher>(
    requests: &Requests<K>,
    rule: Rule,
    hasher: &S,
) -> Vec<Contestant> {
    let dashmap = RateLimiter::dashmap_with_hasher(rule.governor(), hasher.clone());
    let hashmap = RateLimiter::hashmap_with_hasher(rule.governor(), hasher.clone());
    for key in requests.keys().iter() {
        let _ = (dashmap.check_key(key), hashmap.check_key(key));
    }
    vec![
        requests.contestant("governor", move |key| dashmap.check_key(key).is_ok()),
        requests.contestant("governor, HashMap", move |key| hashmap.check_key(key).is_ok()),
    ]
}

/// The memory of a limiter after every key has made one request.
fn memory<K: Key>(name: &str, requests: &Requests<K>) -> Case {
    let (keys, same_keys) = (requests.keys().clone(), requests.keys().clone());
    Computed {
        name: name.to_owned(),
        unit: Unit::BytesPerEntry,
        ours: Figure::memory("voussoir", keys.len(), move || {
            let limiter = KeyedLimiter::<K>::builder(Rule::UsedUp.ours()).build();
            let limiter = limiter.expect("the limit is valid");
            for key in keys.iter() {
                let _ = limiter.check(key);
            }
            limiter
        }),
        peers: vec![Figure::memory("governor", same_keys.len(), move || {
            let limiter = RateLimiter::dashmap(Rule::UsedUp.governor());
            for key in same_keys.iter() {
                let _ = limiter.check_key(key);
            }
            limiter
        })],
    }
    .into()
}
