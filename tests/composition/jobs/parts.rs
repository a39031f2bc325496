//! The parts that jobs call.

use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::http::{self, Method, StatusCode};
use futures_util::future::{FutureExt, LocalBoxFuture, TryFutureExt};
use tokio::task::spawn_local;
use tokio::time::sleep;
use tower::{Layer, ServiceExt, service_fn};
use voussoir::balance::{Algorithm, Backend, Balancer, Outcome};
use voussoir::breaker::{
    Backoff, Bulkhead, CircuitBreaker, ErrorClass, Hedge, Policy, PolicyBuilder, Retry,
};
use voussoir::cache::Cache;
use voussoir::cache::write_behind::WriteBehind;
use voussoir::idgen::RangeAllocator;
use voussoir::ratelimit::{LeakyBucket, RateLimiter, TokenBucket};
use voussoir::tower::{Balanced, PolicyLayer};

use super::scene::{Fault, Fleet, Scene};
use super::server::{Request, Server, ServerError};
use super::{MS, SECOND};

/// The number of a balancer's standby, which follows those of the main backends.
const STANDBY: u32 = 3;

/// Makes one call through the part under test.
pub(super) type Call = Rc<dyn Fn(Request) -> LocalBoxFuture<'static, Result<(), ()>>>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Part {
    DefaultBreaker,
    ConsecutiveFailures,
    FailureRate,
    /// The README's first policy.
    Readme,
    /// The policy of the README's axum service.
    ReadmeService,

    Balancer(Algorithm),
    /// The stack that the page of `Balanced` shows.
    BalancedGet,
    BalancedPost,

    KeyedQueue,
    KeyedRateLimit,
    KeyedCostLimit,

    Retry,
    /// A tenth of all attempts fail, so that jobs depend on the retry budget.
    FlakyRetry,
    Hedge,
    RateLimit,
    Pause,
    Batch,
    Bulkhead,
    Queue,
    Priorities,
    QueueAndRateLimit,
    UntilReady,
    LeakyWait,
    LeakyDelay,
    Cache(Load),
    Put {
        is_ordered: bool,
    },
    SpawnedFlush {
        is_ordered: bool,
    },
    RangeAllocator,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Load {
    Shared,
    Scoped,
    OrStale,
    Nested,
    BehindQueue,
}

impl Part {
    pub(super) const BREAKERS: &[Self] = &[
        Self::DefaultBreaker,
        Self::ConsecutiveFailures,
        Self::FailureRate,
        Self::Readme,
        Self::ReadmeService,
    ];
    pub(super) const BALANCERS: &[Self] = &[
        Self::Balancer(Algorithm::RoundRobin),
        Self::Balancer(Algorithm::LeastConnections),
        Self::Balancer(Algorithm::PeakEwma),
        Self::BalancedGet,
        Self::BalancedPost,
    ];
    pub(super) const WITH_KEYS: &[Self] =
        &[Self::KeyedQueue, Self::KeyedRateLimit, Self::KeyedCostLimit];
    pub(super) const OTHERS: &[Self] = &[
        Self::Retry,
        Self::FlakyRetry,
        Self::Hedge,
        Self::RateLimit,
        Self::Pause,
        Self::Batch,
        Self::Bulkhead,
        Self::Queue,
        Self::Priorities,
        Self::QueueAndRateLimit,
        Self::UntilReady,
        Self::LeakyWait,
        Self::LeakyDelay,
        Self::Cache(Load::Shared),
        Self::Cache(Load::Scoped),
        Self::Cache(Load::OrStale),
        Self::Cache(Load::Nested),
        Self::Cache(Load::BehindQueue),
        Self::Put { is_ordered: true },
        Self::Put { is_ordered: false },
        Self::SpawnedFlush { is_ordered: true },
        Self::SpawnedFlush { is_ordered: false },
        Self::RangeAllocator,
    ];
}

pub(super) fn build(server: Server) -> Call {
    let Scene { part, width, jobs_per_second, .. } = server.scene;
    let policy = |options| policies(server, &options);

    // A job makes up to twice `width` calls, so this rate leaves room for half as many again. With
    // keys, each of the two clients needs that rate.
    let rate = 3 * width * jobs_per_second;
    let bucket = TokenBucket::per_second(rate);
    let shared_bucket = TokenBucket::per_second(2 * rate);
    let leaky = LeakyBucket::per_second(rate).queue(rate);
    let bulkhead = Bulkhead::builder(2 * width);
    let queue = bulkhead.clone().queue(1_000, 1_500 * MS);

    let breaker = CircuitBreaker::builder();
    let plain = Policy::builder().timeout(5 * SECOND);
    let retrying = plain.clone().attempt_timeout(SECOND).retry(Retry::default()).idempotent();
    let waiting = retrying.clone().rate_limit_max_wait(Duration::MAX);
    let impatient = retrying.clone().rate_limit_max_wait(250 * MS);

    match part {
        Part::DefaultBreaker => policy(plain.breaker(breaker)),
        Part::ConsecutiveFailures => policy(plain.breaker(breaker.consecutive_failures(5))),
        Part::FailureRate => policy(plain.breaker(breaker.failure_rate(0.5))),
        Part::Readme => policy(readme_policy()),
        Part::ReadmeService => {
            policy(service_policy().idempotent().bulkhead(Bulkhead::builder(100)))
        }

        Part::Balancer(algorithm) => picks(server, algorithm),
        Part::BalancedGet => balanced(server, Method::GET),
        Part::BalancedPost => balanced(server, Method::POST),

        Part::KeyedRateLimit => policy(waiting.rate_limit(shared_bucket)),
        Part::KeyedCostLimit => policy(waiting.cost_limit(shared_bucket)),
        Part::Retry | Part::FlakyRetry => policy(retrying),
        Part::Hedge => policy(retrying.hedge(Hedge::new(23 * MS))),
        Part::RateLimit => policy(impatient.rate_limit(bucket)),
        Part::Pause => policy(impatient.pause_on_refusal()),
        Part::Batch => policy(Policy::batch(SECOND).idempotent()),
        Part::Bulkhead => policy(retrying.bulkhead(bulkhead)),
        Part::Queue | Part::KeyedQueue | Part::Priorities => policy(retrying.bulkhead(queue)),
        Part::QueueAndRateLimit => policy(waiting.rate_limit(bucket).bulkhead(queue)),

        Part::UntilReady => until_ready(server, RateLimiter::new(bucket)),
        Part::LeakyWait => until_ready(server, RateLimiter::new(leaky)),
        Part::LeakyDelay => after_delay(server, RateLimiter::new(leaky)),
        Part::Cache(load) => cached(server, load),
        Part::Put { is_ordered } | Part::SpawnedFlush { is_ordered } => {
            write_behind(server, is_ordered)
        }
        Part::RangeAllocator => ids(server),
    }
}

pub(super) fn readme_policy() -> PolicyBuilder {
    Policy::builder()
        .timeout(5 * SECOND)
        .retry(Retry::default().max_attempts(3))
        .idempotent()
        .breaker(CircuitBreaker::builder())
        .bulkhead(Bulkhead::builder(100))
}

fn service_policy() -> PolicyBuilder {
    Policy::builder()
        .timeout(5 * SECOND)
        .attempt_timeout(SECOND)
        .retry(Retry::new(Backoff::exponential(50 * MS).jitter()))
        .breaker(CircuitBreaker::builder())
}

/// Builds one policy for each service. Each job begins with another service.
fn policies(server: Server, options: &PolicyBuilder) -> Call {
    let Scene { part, services, .. } = server.scene;
    let policies: Vec<_> = (0..services).map(|_| options.clone().build().unwrap()).collect();

    new_call(async move |request| {
        let mut policy = policies[((request.job + request.index) % services) as usize].clone();
        if Part::WITH_KEYS.contains(&part) {
            policy = policy.for_key(&request.is_from_neighbor);
        }
        if part == Part::Priorities {
            let key = request.job % 3;
            policy = policy.for_key(&key).with_priority(u8::from(key == 0));
        }
        if request.is_oversized {
            policy = policy.with_cost(1_000_000);
        }

        let work = |_| async {
            if part == Part::FlakyRetry && fastrand::u8(..10) == 0 {
                return Err(ServerError { retry_after: None });
            }
            server.call(request).await
        };
        let classify = |&ServerError { retry_after }: &_| match retry_after {
            Some(_) => ErrorClass::Refused { retry_after },
            None => ErrorClass::Transient,
        };
        policy.call_async_with(work, classify, |_, _| {}).await
    })
}

fn picks(server: Server, algorithm: Algorithm) -> Call {
    let balancer = balancer(server, algorithm, |backend| backend);

    new_call(async move |request| {
        let pick = balancer.pick().map_err(drop)?;
        let result = server.call_backend(*pick.value(), request).await;
        pick.finish(Outcome::of(&result));
        result.map_err(drop)
    })
}

fn balanced(server: Server, method: Method) -> Call {
    let backend = |backend| {
        service_fn(move |request: http::Request<_>| {
            let request = *request.extensions().get::<Request>().unwrap();
            server.call_backend(backend, request).map(http_response)
        })
    };
    let balanced = Balanced::new(balancer(server, Algorithm::LeastConnections, backend));
    let client = PolicyLayer::new(service_policy().build().unwrap()).layer(balanced);

    new_call(async move |request| {
        let request = http::Request::builder().method(&method).extension(request);
        match client.clone().oneshot(request.body(String::new()).unwrap()).await {
            Ok(response) if response.status().is_success() => Ok(()),
            _ => Err(()),
        }
    })
}

fn http_response(result: Result<(), ServerError>) -> http::Result<http::Response<String>> {
    let response = http::Response::builder();
    let response = match result.map_err(|error| error.retry_after) {
        Ok(()) => response,
        Err(None) => response.status(StatusCode::INTERNAL_SERVER_ERROR),
        Err(Some(wait)) => {
            response.status(StatusCode::TOO_MANY_REQUESTS).header("retry-after", wait.as_secs())
        }
    };
    response.body(String::new())
}

/// Returns a balancer with health checks, whose third backend is in its slow start during the
/// fault.
fn balancer<T: 'static>(
    server: Server,
    algorithm: Algorithm,
    value: impl Fn(u32) -> T,
) -> Balancer<T> {
    let backend = |number: u32| Backend::new(number.to_string(), value(number));
    let options = Balancer::builder(algorithm).slow_start(15 * SECOND);
    let balancer = options.backends([0, 1].map(backend)).build().unwrap();

    balancer.insert(backend(2));
    if server.scene.fleet != Fleet::Plain {
        balancer.insert(backend(STANDBY).with_priority(1));
    }
    spawn_local(check_health(server, balancer.clone()));
    balancer
}

/// Reports a health check for each backend every second. The checks never notice a real fault, so
/// that is left to outlier detection.
async fn check_health<T>(server: Server, balancer: Balancer<T>) {
    let fleet = server.scene.fleet;
    let backends = if fleet == Fleet::Plain { STANDBY } else { STANDBY + 1 };

    loop {
        for number in 0..backends {
            let is_wrong = fleet == Fleet::StandbyAndWrongChecks
                || (number != STANDBY && server.current_fault() == Some(Fault::WrongChecks));
            let outcome = if is_wrong { Outcome::Failure } else { Outcome::Success };
            balancer.report(&number.to_string(), outcome).unwrap();
        }
        sleep(SECOND).await;
    }
}

fn until_ready(server: Server, limiter: RateLimiter) -> Call {
    new_call(async move |request| {
        limiter.until_ready_unbounded("key").await;
        server.call(request).await
    })
}

fn after_delay(server: Server, limiter: RateLimiter) -> Call {
    new_call(async move |request| {
        let decision = limiter.check("key");
        decision.into_result().map_err(drop)?;
        sleep(decision.delay()).await;
        server.call(request).await.map_err(drop)
    })
}

fn cached(server: Server, load: Load) -> Call {
    let options = Cache::<u32, ()>::builder(1_000).ttl(SECOND).keep_stale(60 * SECOND);
    let cache = options.background_timeout(5 * SECOND).build().unwrap();
    let bulkhead = Bulkhead::builder(server.scene.width / 2 + 1).queue(1_000, SECOND).build();

    new_call(async move |request| {
        let key = request.index;
        let query = move |_| server.call(request);

        match load {
            Load::Shared => cache.get_or_load_async(&key, query).await.map_err(drop),
            Load::Scoped => cache.get_or_load_scoped_async(&key, query).await.map_err(drop),
            Load::OrStale => match cache.get_or_stale_async(&key, 100 * MS, query).await {
                Ok(found) if !found.is_stale => Ok(()),
                _ => Err(()),
            },
            Load::Nested => {
                let inner = cache.clone();
                let nested = async move { inner.get_or_load_async(&u32::MAX, query).await };
                cache.get_or_load_async(&key, |_| nested).await.map_err(drop)
            }
            Load::BehindQueue => {
                let bulkhead = bulkhead.clone();
                let limited = async move {
                    let _permit = bulkhead.acquire_async().await.map_err(drop)?;
                    query(key).await.map_err(drop)
                };
                cache.get_or_load_async(&key, |_| limited).await.map_err(drop)
            }
        }
    })
}

fn write_behind(server: Server, is_ordered: bool) -> Call {
    let options = WriteBehind::builder().capacity(256);
    let options = if is_ordered { options.ordered() } else { options.unordered() };
    let queue = options.build(server, tokio::spawn).unwrap();

    new_call(async move |request| {
        queue.put_async(request, ()).await.unwrap();
        if matches!(server.scene.part, Part::Put { .. }) {
            return Ok(());
        }

        let queue = queue.clone();
        tokio::spawn(async move { queue.flush().await }).await.unwrap()
    })
}

fn ids(server: Server) -> Call {
    let counter = AtomicU64::new(0);
    let reserve = move |count| {
        let start = counter.fetch_add(count, Relaxed);
        server.call(Request::default()).map_ok(move |()| start..start + count)
    };
    let ids = RangeAllocator::builder(reserve).block(10).max_block(20).build().unwrap();

    new_call(async move |_| ids.next().await)
}

fn new_call<T, E>(work: impl AsyncFn(Request) -> Result<T, E> + 'static) -> Call {
    let work = Rc::new(work);
    Rc::new(move |request| {
        let work = Rc::clone(&work);
        async move { work(request).await.map(drop).map_err(drop) }.boxed_local()
    })
}
