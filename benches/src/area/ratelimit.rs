//! Rate limiters, compared with `governor` and `ratelimit`.
//!
//! In each case, all limiters have the same limit. Usually, it is either so high that nothing is
//! denied, or already used up.
//!
//! By default, governor hashes its keys with the standard library's hasher. In the rows "same
//! hasher", it gets ahash, which voussoir uses. With many keys, it also runs with as many shards as
//! our limiter has on two cores, where its default is 8.

use alloc::sync::Arc;
use core::hash::BuildHasher;
use core::hint::black_box;
use core::net::{IpAddr, Ipv6Addr};
use core::num::NonZeroU32;
use core::time::Duration;
use std::hash::RandomState;
use std::time::Instant;

use governor::Quota;
use governor::clock::DefaultClock;
use governor::state::keyed::DashMapStateStore;
use voussoir::ratelimit::{CalendarMonth, Limit, Plan, RateLimiter, TokenBucket, observe};

use super::Area;
use crate::harness::case::{Case, Computed, Contestant, Figure, Timed};
use crate::harness::floor::Floor;
use crate::harness::recorder;
use crate::harness::row::Unit;
use crate::inputs::{Inputs, Requests, numbers, strings};

/// The benchmarks of rate limiters.
pub const AREA: Area =
    Area { name: "ratelimit", about: "one limit, and one limit for each key", cases };

fn cases(inputs: &Inputs) -> Vec<Case> {
    let mut cases = Vec::new();
    for rule in [Rule::Plenty, Rule::UsedUp] {
        cases.extend([one_key::<RandomState>("defaults", rule), direct(rule)]);
    }
    cases.extend([with_figures(), small_burst(), with_metrics().allocations().into()]);
    cases.extend([denied_at_a_real_rate().into(), denied_at_a_real_rate_without_keys().into()]);
    cases.extend(algorithms());
    cases.extend([
        reserve_and_settle("reserve and settle", Rule::Plenty.ours().into()),
        reserve_and_settle("reserve and settle, month", CalendarMonth::new(u32::MAX).into()),
    ]);

    let by_number = Requests::zipf(numbers(inputs.large));
    let by_string = Requests::zipf(strings(inputs.large));
    for rule in [Rule::Plenty, Rule::UsedUp] {
        cases.push(keyed::<_, RandomState>("u64, defaults", &by_number, rule));
        cases.push(keyed::<_, RandomState>("String, defaults", &by_string, rule));
    }
    cases.extend([
        one_key::<ahash::RandomState>("same hasher", Rule::Plenty),
        keyed::<_, ahash::RandomState>("u64, same hasher", &by_number, Rule::Plenty),
        keyed::<_, ahash::RandomState>("String, same hasher", &by_string, Rule::Plenty),
    ]);

    // Request all keys equally often. With no popular keys, each bucket has time to refill between
    // its requests.
    let occasional = Requests::uniform(numbers(inputs.large));
    cases.extend([
        keyed::<_, RandomState>("refilled u64, defaults", &occasional, Rule::Refilled),
        keyed::<_, ahash::RandomState>("refilled u64, same hasher", &occasional, Rule::Refilled),
        keyed::<_, RandomState>("10 MiB/s u64, defaults", &occasional, Rule::Large),
        keyed::<_, ahash::RandomState>("10 MiB/s u64, same hasher", &occasional, Rule::Large),
    ]);

    let address = |number: &u64| IpAddr::from(Ipv6Addr::from_bits((*number).into()));
    cases.push(memory("u64", by_number.keys()));
    cases.push(memory("IpAddr", &by_number.keys().iter().map(address).collect()));
    cases.push(memory("String", by_string.keys()));
    cases
}

/// The shards of our limiter on two cores.
pub(super) const SHARDS: usize = 128;

const TEN_MIB: NonZeroU32 = NonZeroU32::new(10 << 20).unwrap();

/// The rate limit that all limiters in a benchmark case use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// A burst of 2^32 − 1 requests, then one per second. No key ever becomes idle, so no limiter
    /// can drop its state.
    Plenty,
    /// The same burst, but a token is refilled within a millisecond. A key's bucket is nearly
    /// always full again by its next request, as it would be for a client far below its limit. Our
    /// limiter keeps such idle keys until new keys arrive, and governor until the application runs
    /// a cleanup. Neither is measured.
    Refilled,
    /// 10 MiB per second, of which a request takes one byte. A key's state under such a large limit
    /// takes two words in our limiter, and one under the other rules.
    Large,
    /// One request per hour, which has already been used.
    UsedUp,
}

impl Rule {
    fn verb(self) -> &'static str {
        if self == Self::UsedUp { "deny" } else { "allow" }
    }

    fn period(self) -> Duration {
        match self {
            Self::Plenty | Self::Large => Duration::from_secs(1),
            Self::Refilled => Duration::from_millis(1),
            Self::UsedUp => Duration::from_hours(1),
        }
    }

    /// Returns the tokens that are refilled in each period.
    fn tokens(self) -> NonZeroU32 {
        if self == Self::Large { TEN_MIB } else { NonZeroU32::MIN }
    }

    fn burst(self) -> NonZeroU32 {
        match self {
            Self::Plenty | Self::Refilled => NonZeroU32::MAX,
            Self::Large | Self::UsedUp => self.tokens(),
        }
    }

    fn ours(self) -> TokenBucket {
        TokenBucket::new(self.tokens().get(), self.period()).burst(self.burst().get())
    }

    fn governor(self) -> Quota {
        let interval = self.period() / self.tokens().get();
        let quota = Quota::with_period(interval).expect("the period is not zero");
        quota.allow_burst(self.burst())
    }

    fn timed(self, name: String, ours: Contestant, peers: Vec<Contestant>) -> Timed {
        let case = Timed::new(name, ours, peers);
        if self == Self::UsedUp { case.denied() } else { case }
    }

    /// Wraps a limiter's `check` function for measuring. For `UsedUp`, it first makes the one
    /// request that the limit allows.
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

/// Measures a keyed limiter whose requests all have the same key. `S` is governor's hasher.
fn one_key<S>(kind: &str, rule: Rule) -> Case
where
    S: BuildHasher + Clone + Default + Send + Sync + 'static,
{
    let ours = RateLimiter::new(rule.ours());
    let dashmap = governor::RateLimiter::dashmap_with_hasher(rule.governor(), S::default());
    let hashmap = governor::RateLimiter::hashmap_with_hasher(rule.governor(), S::default());

    let ours = rule.contestant("voussoir", move || ours.check("all").is_allowed());
    let peers = vec![
        rule.contestant("governor", move || dashmap.check_key(&"all").is_ok()),
        rule.contestant("governor, HashMap", move || hashmap.check_key(&"all").is_ok()),
    ];
    rule.timed(format!("one key {}, {kind}", rule.verb()), ours, peers).floor(Floor::Lock).into()
}

/// Measures limiters that have a single limit instead of one per key. In this case, the peers need
/// no lock.
fn direct(rule: Rule) -> Case {
    let ours = RateLimiter::single(rule.ours());
    let governor = governor::RateLimiter::direct(rule.governor());
    let burst = rule.burst().get().into();
    let ratelimit = ratelimit::Builder::with_clock(1, ratelimit::StdClock::new())
        .period(rule.period())
        .max_tokens(burst)
        .initial_available(burst)
        .build()
        .expect("the limit is valid");

    let ours = rule.contestant("voussoir", move || ours.check(&()).is_allowed());
    let peers = vec![
        rule.contestant("governor, direct", move || governor.check().is_ok()),
        rule.contestant("ratelimit", move || ratelimit.try_wait().is_ok()),
    ];
    rule.timed(format!("direct {}, defaults", rule.verb()), ours, peers)
        .floor(Floor::Cas)
        .allocations()
        .into()
}

/// Measures a check whose caller also wants the number of remaining tokens, for example for
/// headers. The other benchmarks only ask whether a request is allowed, so there the compiler can
/// skip computing that number.
fn with_figures() -> Case {
    let rule = Rule::Plenty;
    let ours = RateLimiter::new(rule.ours());
    let governor = governor::RateLimiter::dashmap(rule.governor())
        .with_middleware::<governor::middleware::StateInformationMiddleware>();

    let ours = rule.contestant("voussoir", move || black_box(ours.check("all")).is_allowed());
    let remaining = move || governor.check_key(&"all").map(|it| it.remaining_burst_capacity());
    let peer = rule.contestant("governor", move || black_box(remaining()).is_ok());
    Timed::new("one key, with the remaining tokens", ours, vec![peer]).single().into()
}

/// Measures a bucket that fills in less than a second, which makes our limiter read the exact
/// clock. The rate is so high that nothing is denied.
fn small_burst() -> Case {
    const RATE: NonZeroU32 = NonZeroU32::new(1_000_000_000).unwrap();
    const BURST: NonZeroU32 = NonZeroU32::new(1_000_000).unwrap();
    let ours = RateLimiter::new(TokenBucket::per_second(RATE.get()).burst(BURST.get()));
    let governor = governor::RateLimiter::dashmap(Quota::per_second(RATE).allow_burst(BURST));

    let ours = Contestant::each("voussoir", move |_| ours.check("all").is_allowed());
    let peer = Contestant::each("governor", move |_| governor.check_key(&"all").is_ok());
    Timed::new("one key, with the exact clock", ours, vec![peer]).single().into()
}

/// Measures checks while both sides count each decision in a Prometheus recorder. With governor,
/// the user has to maintain those counters.
pub(super) fn with_metrics() -> Timed {
    recorder::install();
    let rule = Rule::Plenty;
    let ours = RateLimiter::builder(rule.ours()).observer(observe::metrics("api"));
    let ours = ours.build().expect("the limit is valid");

    let governor = governor::RateLimiter::dashmap(rule.governor());
    let [denied, allowed] =
        ["denied", "allowed"].map(|outcome| metrics::counter!("decisions", "outcome" => outcome));
    let check_and_count = move || {
        let is_allowed = governor.check_key(&"all").is_ok();
        if is_allowed { &allowed } else { &denied }.increment(1);
        is_allowed
    };

    let ours = rule.contestant("voussoir", move || ours.check("all").is_allowed());
    Timed::new("one key, with metrics", ours, vec![rule.contestant("governor", check_and_count)])
}

/// A realistic rate per second. At this rate, the next token is always so close that our limiter
/// has to read the exact clock for each denial.
const REAL_RATE: NonZeroU32 = NonZeroU32::new(100).unwrap();

pub(super) fn denied_at_a_real_rate() -> Timed {
    let ours = RateLimiter::new(TokenBucket::per_second(REAL_RATE.get()));
    let dashmap = governor::RateLimiter::dashmap(Quota::per_second(REAL_RATE));
    let hashmap = governor::RateLimiter::hashmap(Quota::per_second(REAL_RATE));

    let ours = flooding("voussoir", move || ours.check("all").is_allowed());
    let peers = vec![
        flooding("governor", move || dashmap.check_key(&"all").is_ok()),
        flooding("governor, HashMap", move || hashmap.check_key(&"all").is_ok()),
    ];
    Timed::new("one key deny, 100 per second", ours, peers).denied().single()
}

fn denied_at_a_real_rate_without_keys() -> Timed {
    let ours = RateLimiter::single(TokenBucket::per_second(REAL_RATE.get()));
    let governor = governor::RateLimiter::direct(Quota::per_second(REAL_RATE));

    let ours = flooding("voussoir", move || ours.check(&()).is_allowed());
    let peer = flooding("governor, direct", move || governor.check().is_ok());
    Timed::new("direct deny, 100 per second", ours, vec![peer]).denied()
}

/// Creates a benchmark loop that floods a limiter. The loop returns how many more requests were
/// allowed than [`REAL_RATE`] permits, which is 0 for a correct limiter.
fn flooding(name: &str, check: impl Fn() -> bool + Send + Sync + 'static) -> Contestant {
    Contestant::looping(name, move |span| {
        let start = Instant::now();
        let allowed: u64 = span.indices().map(|_| u64::from(black_box(check()))).sum();

        // A correct limiter may allow its initial burst, plus `REAL_RATE` requests for each second
        // that has begun.
        let due = u64::from(REAL_RATE.get()) * (2 + start.elapsed().as_secs());
        allowed.saturating_sub(due)
    })
}

/// Compares our algorithms with our token bucket. No request is denied.
fn algorithms() -> Vec<Case> {
    let limit =
        |name: &str| format!("{name} 1000000/1ms").parse::<Limit>().expect("the limit is valid");
    let checking = |name, plan: Plan| {
        let limiter = RateLimiter::new(plan);
        Contestant::each(name, move |_| limiter.check("all").is_allowed())
    };

    [
        ("fixed window", limit("fixed").into()),
        ("sliding counter", limit("sliding").into()),
        ("sliding log", limit("log").into()),
        ("two limits at once", Plan::from(limit("")).and(limit("fixed"))),
    ]
    .map(|(name, plan)| {
        let bucket = checking("our token bucket", limit("").into());
        Timed::new(format!("algorithm {name}"), checking("voussoir", plan), vec![bucket])
            .single()
            .into()
    })
    .into()
}

/// Compares a reservation that gives half of its estimate back with a check of the same limit. No
/// peer has reservations.
fn reserve_and_settle(name: &str, limit: Limit) -> Case {
    let reserving = RateLimiter::new(limit);
    let checking = RateLimiter::new(limit);

    let ours = Contestant::each("voussoir", move |_| {
        reserving.reserve("all", 2).map(|reservation| reservation.settle(black_box(1))).is_ok()
    });
    let check = Contestant::each("our check", move |_| checking.check("all").is_allowed());
    Timed::new(name, ours, vec![check]).single().allocations().into()
}

/// Measures a limiter with many keys, each of which has made a request before. governor is measured
/// with both of its stores: the default `DashMap`, and a `HashMap` in a mutex. `S` is the hasher
/// for both.
fn keyed<K, S>(kind: &str, requests: &Requests<K>, rule: Rule) -> Case
where
    K: Clone + core::fmt::Debug + Eq + core::hash::Hash + Send + Sync + 'static,
    S: BuildHasher + Clone + Default + Send + Sync + 'static,
{
    let ours = RateLimiter::new(rule.ours());
    let dashmap = governor::RateLimiter::dashmap_with_hasher(rule.governor(), S::default());
    let hashmap = governor::RateLimiter::hashmap_with_hasher(rule.governor(), S::default());
    let store = DashMapStateStore::with_hasher_and_shard_amount(S::default(), SHARDS);
    let sharded =
        governor::RateLimiter::<K, _, _>::new(rule.governor(), store, DefaultClock::default());
    for key in requests.keys().iter() {
        let _ = ours.check(key);
        let _ = (dashmap.check_key(key), hashmap.check_key(key), sharded.check_key(key));
    }

    let ours = requests.contestant("voussoir", move |key| ours.check(key).is_allowed());
    let peers = vec![
        requests.contestant("governor", move |key| dashmap.check_key(key).is_ok()),
        requests.contestant("governor, HashMap", move |key| hashmap.check_key(key).is_ok()),
        requests.contestant("governor, 128 shards", move |key| sharded.check_key(key).is_ok()),
    ];
    let name = format!("keyed {} {kind}", rule.verb());
    rule.timed(name, ours, peers).floor(Floor::Lock).allocations().into()
}

/// Measures the memory of a limiter after every key has made one request.
fn memory<K: Clone + core::fmt::Debug + Eq + core::hash::Hash + Send + Sync + 'static>(
    kind: &str,
    keys: &Arc<[K]>,
) -> Case {
    let same_keys = Arc::clone(keys);
    let keys = Arc::clone(keys);

    Computed {
        name: format!("keyed {kind}, memory"),
        unit: Unit::BytesPerEntry,
        ours: Figure::memory("voussoir", keys.len(), move || {
            let limiter = RateLimiter::new(Rule::UsedUp.ours());
            for key in keys.iter() {
                let _ = limiter.check(key);
            }
            limiter
        }),
        peers: vec![Figure::memory("governor", same_keys.len(), move || {
            let limiter = governor::RateLimiter::dashmap(Rule::UsedUp.governor());
            for key in same_keys.iter() {
                let _ = limiter.check_key(key);
            }
            limiter
        })],
    }
    .into()
}
