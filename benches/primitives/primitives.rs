//! Measures the most common calls of each primitive, with one thread and the default clock.

use std::error::Error;
use std::hint::black_box;
use std::time::Duration;

use criterion::Criterion;
use voussoir::balance::{Algorithm, Backend, Balancer, Pick};
use voussoir::breaker::{CircuitBreaker, Permit, Policy, Retry};
use voussoir::cache::Cache;
use voussoir::hashring::Ring;
use voussoir::idgen::{Layout, ShortCode, Snowflake};
use voussoir::quorum::{Quorum, ReplicaSet, WriteOp};
use voussoir::ratelimit::{
    FixedWindow, LeakyBucket, RateLimiter, SlidingWindowCounter, SlidingWindowLog, TokenBucket,
};
use voussoir::trie::Index;

const KEYS: u64 = 10_000;
const SECOND: Duration = Duration::from_secs(1);

struct Benchmarks(Criterion);

impl Benchmarks {
    /// Measures `call`, which gets the numbers 1, 2, 3, and so on.
    fn run<T>(&mut self, name: &str, call: impl Fn(u64) -> T) {
        let mut number = 0;
        self.0.bench_function(name, |bencher| {
            bencher.iter(|| {
                number += 1;
                call(black_box(number))
            });
        });
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let criterion = Criterion::default().warm_up_time(SECOND / 2).measurement_time(SECOND);
    let mut benchmarks = Benchmarks(criterion.configure_from_args());

    // Each key exceeds its limit, so these are mixes of allowed and denied requests.
    for (name, limiter) in [
        ("token bucket", RateLimiter::new(TokenBucket::new(100, SECOND))),
        ("leaky bucket", RateLimiter::new(LeakyBucket::new(100, SECOND))),
        ("fixed window", RateLimiter::new(FixedWindow::new(100, SECOND))),
        ("sliding window counter", RateLimiter::new(SlidingWindowCounter::new(100, SECOND))),
        ("sliding window log", RateLimiter::new(SlidingWindowLog::new(100, SECOND))),
    ] {
        benchmarks.run(&format!("ratelimit/{name}"), |n| limiter.check(&(n % KEYS)));
    }

    let cache = Cache::<u64, u64>::new(2 * KEYS);
    for key in 0..KEYS {
        cache.insert(key, key);
    }
    benchmarks.run("cache/hit", |n| cache.get(&(n % KEYS)));
    benchmarks.run("cache/insert and evict", |n| cache.insert(n, n));

    let breaker = CircuitBreaker::builder().build()?;
    benchmarks.run("breaker/permit", |_| breaker.try_acquire().map(Permit::success));
    let policy = Policy::builder().retry(Retry::new(SECOND)).breaker(CircuitBreaker::builder());
    let policy = policy.build()?;
    benchmarks.run("breaker/policy", |n| policy.call(|_| Ok::<_, ()>(n)));

    let nodes = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
    for algorithm in Algorithm::ALL {
        let backends = nodes.map(|id| Backend::new(id, ()));
        let balancer = Balancer::builder(algorithm).backends(backends).build()?;
        benchmarks.run(&format!("balance/{algorithm}"), |_| balancer.pick().map(Pick::success));
    }

    let ring = Ring::builder().nodes(nodes).build()?;
    benchmarks.run("hashring/owner", |n| ring.get(&n.to_le_bytes()));
    benchmarks.run("hashring/three replicas", |n| ring.replicas(&n.to_le_bytes(), 3).count());

    // This layout has room for one id every 244 ns.
    let ids = Snowflake::builder(Layout::TWITTER).worker(1).build()?;
    benchmarks.run("idgen/snowflake", |_| ids.next());
    let codes = ShortCode::new(7, 0x5EED)?;
    benchmarks.run("idgen/short code", |n| codes.encode(n));

    let index = Index::build((0..100_000).map(|n| (n.to_string(), n * 7_919 % 1_000)))?;
    benchmarks.run("trie/best ten", |_| index.complete(black_box("12")).take(10).count());

    let quorum = Quorum::majority(3)?;
    benchmarks.run("quorum/write", |_| {
        let mut write = WriteOp::new(black_box(&quorum));
        (write.start(ReplicaSet::first(3)), write.on_ack(0), write.on_ack(1))
    });

    benchmarks.0.final_summary();
    Ok(())
}
