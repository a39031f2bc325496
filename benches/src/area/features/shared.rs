//! Features that processes share through Redis. Each call uses a new key, except in a replay, and
//! in the rows with running reservations or a ledger, whose calls share one customer or client.
//!
//! A figure is the CPU time that the client and the server together spend on one operation. These
//! rows need `redis-server`, and are left out if that program is missing.

use alloc::rc::Rc;
use alloc::sync::Arc;
use core::cell::{Cell, LazyCell};
use core::convert::Infallible;
use core::future::ready;
use core::sync::atomic::{AtomicUsize, Ordering};
use core::time::Duration;
use std::time::SystemTime;

use axum::body::Body;
use http::{Request, Response};
use redis::aio::MultiplexedConnection;
use redis::cmd;
use tokio::runtime::Runtime;
use tokio::task::{JoinSet, LocalSet};
use tower::{Layer as _, ServiceExt as _, service_fn};
use voussoir::cache::Cache;
use voussoir::idgen::{Snowflake, SnowflakeId};
use voussoir::ratelimit::{CalendarMonth, Key, TokenBucket};
use voussoir::redis::{
    CacheInvalidator, LeasedSnowflake, Redis, SharedIdempotencyTable, SharedLimiter, SharedLock,
    SharedReservation,
};
use voussoir::tower::RateLimitLayer;
use voussoir_core::{Claim, ClaimRequest, IdempotencyStore as _};

use super::idempotency::{self, RECEIPT};
use crate::area::idgen::wide;
use crate::area::redis::{Server, median, server_time};
use crate::harness::case::{Case, Computed};
use crate::harness::round::{cpu_time, in_turns};
use crate::harness::row::Unit;
use crate::inputs::Inputs;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A customer's own budget, which no row uses up.
const BUDGET: CalendarMonth = CalendarMonth::new(1_000_000_000).starting_on(17);

/// Deletes a lock if the caller still holds it, as Redis's documentation of `SET` suggests.
const UNLOCK: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then
  return redis.call('DEL', KEYS[1])
end
return 0";

pub(super) fn cases(inputs: &Inputs) -> Vec<Case> {
    if !Server::is_installed() {
        return Vec::new();
    }

    let server = Rc::new(LazyCell::new(Server::start));
    let (calls, rounds) = if inputs.quick { (100, 1) } else { (500, 7) };
    let mut cases = Vec::new();
    for callers in [1, 10, 100] {
        for (task, peer, measure) in [
            ("reservation", "our check and refund", (|it| it.run(reservation)) as Measure),
            ("reservation in two budgets", "our two reservations", |it| it.run(two_budgets)),
            ("raise_used", "our force_consume", |it| it.run(raise_used)),
            ("limit layer", "our check", |it| it.run(limit_layer)),
            ("wait", "our check", |it| it.run(until_ready)),
            ("lock", "SET NX, and a script", |it| it.run(lock)),
            ("idempotency key", "SET NX, and SET", |it| it.run(idempotency_key)),
            ("replay", "SET NX GET", |it| it.run(replay)),
            ("invalidation", "PUBLISH", |it| it.run(invalidation)),
        ] {
            let server = Rc::clone(&server);
            let name = format!("shared {task}, CPU time, concurrency {callers}");
            let measure = move || measure(Load { url: &server.url, callers, calls, rounds });
            cases.push(Computed::pair(name, Unit::NanosPerOperation, peer, measure).into());
        }
    }

    for size in [12, 120] {
        for (task, unit, peer, measure) in [
            ("budget", "running reservations", "our idle key", beside_holds as MeasureAtSize),
            ("raise_used", "running reservations", "our idle key", raise_beside_holds),
            ("budget", "months in a ledger", "without a ledger", beside_months),
            ("lock", "entries in each ledger", "without a ledger", beside_locks),
            ("idempotency key", "keys in a ledger", "without a ledger", beside_keys),
        ] {
            let server = Rc::clone(&server);
            let name = format!("shared {task}, CPU time, {size} {unit}");
            let measure =
                move || measure(Load { url: &server.url, callers: 10, calls, rounds }, size);
            cases.push(Computed::pair(name, Unit::NanosPerOperation, peer, measure).into());
        }
    }

    let measure = move || leased_ids(&server.url, 20 * calls, rounds);
    let peer = "our fixed worker";
    cases.push(Computed::pair("leased Snowflake", Unit::NanosPerOperation, peer, measure).into());
    cases
}

type Measure = fn(Load<'_>) -> [f64; 2];
type MeasureAtSize = fn(Load<'_>, usize) -> [f64; 2];

/// The concurrent `callers` make `calls` calls together in each round.
#[derive(Clone, Copy)]
struct Load<'a> {
    url: &'a str,
    callers: usize,
    calls: usize,
    rounds: usize,
}

impl Load<'_> {
    /// Connects to the server, and measures the two operations that `prepare` returns in turns.
    fn run<A, B>(self, prepare: impl AsyncFn(Redis, MultiplexedConnection) -> (A, B)) -> [f64; 2]
    where
        A: AsyncFn(String) -> bool + 'static,
        B: AsyncFn(String) -> bool + 'static,
    {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        LocalSet::new().block_on(&runtime.expect("a runtime"), async {
            let (redis, connection) = connect(self.url).await;
            let (ours, plain) = prepare(redis, connection.clone()).await;
            let (ours, plain) = (Rc::new(ours), Rc::new(plain));

            let mut times = [const { Vec::new() }; 2];
            for _ in 0..self.rounds {
                times[0].push(self.round(&ours, &connection).await);
                times[1].push(self.round(&plain, &connection).await);
            }
            times.map(median)
        })
    }

    async fn round(
        self,
        call: &Rc<impl AsyncFn(String) -> bool + 'static>,
        connection: &MultiplexedConnection,
    ) -> f64 {
        let before = server_time(connection).await + cpu_time();

        let mut tasks = JoinSet::new();
        for _ in 0..self.callers {
            let call = Rc::clone(call);
            let calls = self.calls / self.callers;
            tasks.spawn_local(async move {
                for _ in 0..calls {
                    assert!(call(new_key()).await, "a call to Redis gave the wrong answer");
                }
            });
        }
        tasks.join_all().await;

        let after = server_time(connection).await + cpu_time();
        after.saturating_sub(before).as_nanos() as f64 / self.calls as f64
    }
}

/// Waits until the server is up, and returns our connection and a plain one.
async fn connect(url: &str) -> (Redis, MultiplexedConnection) {
    let client = redis::Client::open(url).expect("a valid URL");
    let connection = loop {
        match client.get_multiplexed_async_connection().await {
            Ok(connection) => break connection,
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    };
    let redis = Redis::connect(url).await.expect("the server answers");
    (redis.with_timeout(TIMEOUT), connection)
}

fn new_key() -> String {
    thread_local!(static KEYS: Cell<u64> = const { Cell::new(0) });
    format!("{:032x}", KEYS.replace(KEYS.get() + 1))
}

/// Sets `key` for a minute unless it exists, and returns whether it did.
async fn claim(connection: &mut MultiplexedConnection, key: &str) -> bool {
    let mut set = cmd("SET");
    set.arg(key).arg("token").arg("NX").arg("PX").arg(60_000);
    set.query_async(connection).await.unwrap_or(false)
}

async fn reservation(
    redis: Redis,
    _: MultiplexedConnection,
) -> (impl AsyncFn(String) -> bool, impl AsyncFn(String) -> bool) {
    let limiter = SharedLimiter::builder("tokens", TokenBucket::per_minute(10));
    let reserving = limiter.build(&redis).expect("valid options");
    let refunding = reserving.clone();

    let ours = async move |key: String| match reserving.reserve(key.as_str(), 2).await {
        Ok(reservation) => reservation.settle(1).await.is_ok(),
        Err(_) => false,
    };
    let plain = async move |key: String| {
        refunding.check_n(key.as_str(), 2).await.is_allowed()
            && refunding.refund(key.as_str(), 1).await.is_ok()
    };
    (ours, plain)
}

fn budgets(redis: &Redis, name: &str) -> SharedLimiter {
    SharedLimiter::builder(name, CalendarMonth::new(100)).build(redis).expect("valid options")
}

/// Reserves a part of the customer's [`BUDGET`], and settles it.
async fn spend(budgets: &SharedLimiter, customer: &str) -> bool {
    match budgets.reserve(&Key::new(customer).with_limit(BUDGET), 2).await {
        Ok(reservation) => reservation.settle(1).await.is_ok(),
        Err(_) => false,
    }
}

/// The plain version settles one reservation after the other, and would not give the first estimate
/// back if the second were denied.
async fn two_budgets(
    redis: Redis,
    _: MultiplexedConnection,
) -> (impl AsyncFn(String) -> bool, impl AsyncFn(String) -> bool) {
    let joined = [budgets(&redis, "members"), budgets(&redis, "teams")];
    let apart = joined.clone();

    let ours = async move |key: String| {
        let Ok(member) = joined[0].reserve(key.as_str(), 2).await else { return false };
        let Ok(both) = member.and(&joined[1], key.as_str()).await else { return false };
        both.settle(1).await.is_ok()
    };
    let plain = async move |key: String| {
        let Ok(member) = apart[0].reserve(key.as_str(), 2).await else { return false };
        let Ok(team) = apart[1].reserve(key.as_str(), 2).await else { return false };
        member.settle(1).await.is_ok() && team.settle(1).await.is_ok()
    };
    (ours, plain)
}

/// Measures restoring a month that Redis has lost. The plain version cannot be repeated.
async fn raise_used(
    redis: Redis,
    _: MultiplexedConnection,
) -> (impl AsyncFn(String) -> bool, impl AsyncFn(String) -> bool) {
    let raising = budgets(&redis, "bills");
    let forcing = raising.clone();

    let ours = async move |key: String| {
        raising.raise_used(key.as_str(), 5, SystemTime::now()).await.is_ok()
    };
    (ours, async move |key: String| forcing.force_consume(key.as_str(), 5).await.is_ok())
}

/// Compares a customer who has `size` other calls running with one who has none.
fn beside_holds(load: Load<'_>, size: usize) -> [f64; 2] {
    load.run(async move |redis: Redis, _: MultiplexedConnection| {
        let busy = new_key();
        let idle = new_key();
        let ours = budgets(&redis, "holds");
        let plain = ours.clone();
        let running = start_calls(&ours, &busy, size).await;

        let ours = async move |_: String| running.len() == size && spend(&ours, &busy).await;
        (ours, async move |_: String| spend(&plain, &idle).await)
    })
}

/// Like [`beside_holds`], for a raise whose bill is already counted.
fn raise_beside_holds(load: Load<'_>, size: usize) -> [f64; 2] {
    async fn raise(budgets: &SharedLimiter, customer: &str) -> bool {
        let key = Key::new(customer).with_limit(BUDGET);
        budgets.raise_used(&key, 1, SystemTime::now()).await.is_ok()
    }

    load.run(async move |redis: Redis, _: MultiplexedConnection| {
        let busy = new_key();
        let idle = new_key();
        let ours = budgets(&redis, "raises");
        let plain = ours.clone();
        let running = start_calls(&ours, &busy, size).await;

        let ours = async move |_: String| running.len() == size && raise(&ours, &busy).await;
        (ours, async move |_: String| raise(&plain, &idle).await)
    })
}

/// Reserves a part of the customer's [`BUDGET`] for each of `n` calls.
async fn start_calls(budgets: &SharedLimiter, customer: &str, n: usize) -> Vec<SharedReservation> {
    let key = Key::new(customer).with_limit(BUDGET);
    let mut running = Vec::new();
    for _ in 0..n {
        running.push(budgets.reserve(&key, 1).await.expect("the budget is large"));
    }
    running
}

/// Measures a reservation whose ledger has `size` other months, as with 8,192 customers for each of
/// them. Here, they belong to the same customer, which puts them into the same cluster slot.
fn beside_months(load: Load<'_>, size: usize) -> [f64; 2] {
    load.run(async move |redis: Redis, _: MultiplexedConnection| {
        let noted = new_key();
        let unnoted = new_key();
        for other in 0..size {
            let other = budgets(&redis, &format!("other{other}"));
            assert!(other.check(noted.as_str()).await.is_allowed());
        }

        let ours = budgets(&redis, "months");
        let plain = budgets(&redis.with_eviction_check(false), "months");
        let ours = async move |_: String| spend(&ours, &noted).await;
        (ours, async move |_: String| spend(&plain, &unnoted).await)
    })
}

/// Measures a lock while others are held, which fill each of the 64 ledgers with about `size`
/// entries, two for each lock.
fn beside_locks(load: Load<'_>, size: usize) -> [f64; 2] {
    load.run(async move |redis: Redis, mut connection: MultiplexedConnection| {
        let flushed = cmd("FLUSHALL").arg("ASYNC").exec_async(&mut connection).await;
        flushed.expect("the server answers");

        let jobs = SharedLock::new(&redis).min_hold(Duration::from_hours(1));
        let jobs = jobs.expect("a valid time");
        for _ in 0..32 * size {
            jobs.run(&new_key(), ready).await.expect("the lock is free");
        }

        let ours = SharedLock::new(&redis);
        let plain = SharedLock::new(&redis.with_eviction_check(false));
        let ours = async move |key: String| ours.run(&key, ready).await.is_ok();
        (ours, async move |key: String| plain.run(&key, ready).await.is_ok())
    })
}

/// Measures claiming and releasing a key of a client who has `size` stored responses. Storing
/// another one would make the ledger grow during the measurement.
fn beside_keys(load: Load<'_>, size: usize) -> [f64; 2] {
    async fn end(table: &SharedIdempotencyTable, client: &str, record: Option<Vec<u8>>) -> bool {
        let key = new_key();
        let Claim::Granted(keep) = table.claim(ClaimRequest::new(client, &key, 100)).await else {
            return false;
        };
        keep(record).await;
        true
    }

    load.run(async move |redis: Redis, _: MultiplexedConnection| {
        let ours = SharedIdempotencyTable::new(&redis, "ledger", 1_000);
        let plain = SharedIdempotencyTable::new(&redis.with_eviction_check(false), "ledger", 1_000);
        let noted = new_key();
        let unnoted = new_key();
        for _ in 0..size {
            assert!(end(&ours, &noted, Some(RECEIPT.to_vec())).await);
            assert!(end(&plain, &unnoted, Some(RECEIPT.to_vec())).await);
        }

        let ours = async move |_: String| end(&ours, &noted, None).await;
        (ours, async move |_: String| end(&plain, &unnoted, None).await)
    })
}

/// Compares a request through the layer, which adds its headers, with only the check.
async fn limit_layer(
    redis: Redis,
    _: MultiplexedConnection,
) -> (impl AsyncFn(String) -> bool, impl AsyncFn(String) -> bool) {
    let limiter = SharedLimiter::builder("requests", TokenBucket::per_minute(10));
    let limiter = limiter.build(&redis).expect("valid options");
    let layer = RateLimitLayer::by_key(limiter.clone(), |request| {
        Some(request.extensions.get::<String>()?.as_str().into())
    });
    let handler = |_: Request<Body>| ready(Ok::<_, Infallible>(Response::new(Body::empty())));
    let service = layer.layer(service_fn(handler));

    let ours = async move |key: String| {
        let mut request = Request::new(Body::empty());
        request.extensions_mut().insert(key);
        service.clone().oneshot(request).await.is_ok_and(|response| response.status().is_success())
    };
    (ours, async move |key: String| limiter.check(key.as_str()).await.is_allowed())
}

/// Measures waiting for a limit that is not used up.
async fn until_ready(
    redis: Redis,
    _: MultiplexedConnection,
) -> (impl AsyncFn(String) -> bool, impl AsyncFn(String) -> bool) {
    let limiter = SharedLimiter::builder("jobs", TokenBucket::per_minute(10));
    let waiting = limiter.build(&redis).expect("valid options");
    let checking = waiting.clone();

    let ours =
        async move |key: String| waiting.until_ready_within(key.as_str(), 1, TIMEOUT).await.is_ok();
    (ours, async move |key: String| checking.check(key.as_str()).await.is_allowed())
}

/// The plain lock has no fencing token, and is not renewed.
async fn lock(
    redis: Redis,
    mut connection: MultiplexedConnection,
) -> (impl AsyncFn(String) -> bool, impl AsyncFn(String) -> bool) {
    let locks = SharedLock::new(&redis);
    let ours = async move |key: String| locks.run(&key, ready).await.is_ok_and(|fence| fence > 0);

    let unlock = cmd("SCRIPT").arg("LOAD").arg(UNLOCK).query_async(&mut connection).await;
    let unlock: String = unlock.expect("the server answers");
    let plain = async move |key: String| {
        let mut connection = connection.clone();
        let mut release = cmd("EVALSHA");
        release.arg(&unlock).arg(1).arg(&key).arg("token");
        claim(&mut connection, &key).await
            && release.query_async(&mut connection).await.unwrap_or(false)
    };
    (ours, plain)
}

/// Measures a request through the layer. The plain version only claims the key and stores the
/// response, without a request, a fingerprint, or a limit for each client.
async fn idempotency_key(
    redis: Redis,
    connection: MultiplexedConnection,
) -> (impl AsyncFn(String) -> bool, impl AsyncFn(String) -> bool) {
    let table = SharedIdempotencyTable::new(&redis, "orders", 1_000_000);
    let shop = idempotency::layered(table, Arc::default());
    let order = idempotency::order(5);
    let ours = async move |key| idempotency::post(&shop, key, &order).await;

    let plain = async move |key: String| {
        let mut connection = connection.clone();
        let mut store = cmd("SET");
        store.arg(&key).arg(RECEIPT).arg("EX").arg(86_400);
        claim(&mut connection, &key).await && store.exec_async(&mut connection).await.is_ok()
    };
    (ours, plain)
}

/// Measures repeating a request whose response is stored. The plain version only tries to claim the
/// key, which returns the response.
async fn replay(
    redis: Redis,
    mut connection: MultiplexedConnection,
) -> (impl AsyncFn(String) -> bool, impl AsyncFn(String) -> bool) {
    let key = new_key();
    let mut claim = cmd("SET");
    claim.arg(&key).arg(RECEIPT).arg("NX").arg("GET").arg("EX").arg(86_400);
    claim.exec_async(&mut connection).await.expect("the server answers");
    let plain = async move |_: String| {
        let stored = claim.query_async::<Vec<u8>>(&mut connection.clone()).await;
        stored.is_ok_and(|stored| stored == RECEIPT)
    };

    let runs = Arc::new(AtomicUsize::new(0));
    let table = SharedIdempotencyTable::new(&redis, "replays", 1_000_000);
    let shop = idempotency::layered(table, Arc::clone(&runs));
    let order = idempotency::order(5);
    assert!(idempotency::post(&shop, key.clone(), &order).await);
    let ours = async move |_: String| {
        idempotency::post(&shop, key.clone(), &order).await && runs.load(Ordering::Relaxed) == 1
    };
    (ours, plain)
}

/// Measures removing a key, and waiting until Redis has the message. Unlike our invalidator, the
/// plain version only sends, and nobody would notice a lost message.
async fn invalidation(
    redis: Redis,
    connection: MultiplexedConnection,
) -> (impl AsyncFn(String) -> bool, impl AsyncFn(String) -> bool) {
    let invalidator = CacheInvalidator::start(&redis, "names", &Cache::<String, u64>::new(1_000));
    let ours = async move |key: String| {
        invalidator.remove(&key);
        invalidator.flush(TIMEOUT).await.is_ok()
    };

    let plain = async move |key: String| {
        cmd("PUBLISH").arg("plain").arg(key).exec_async(&mut connection.clone()).await.is_ok()
    };
    (ours, plain)
}

/// Measures making an id, which does not call Redis. Another thread renews the lease.
fn leased_ids(url: &str, calls: usize, rounds: usize) -> [f64; 2] {
    let runtime = Runtime::new().expect("a runtime");
    let (redis, _) = runtime.block_on(connect(url));
    let options = Snowflake::builder(wide());
    // The ttl is short, because the first lease from a new server takes that long.
    let leased = LeasedSnowflake::start(&redis, "ids", options.clone(), Duration::from_secs(1));
    let leased = runtime.block_on(leased).expect("a free worker number");
    let fixed = options.worker(1).build().expect("valid options");

    let ours = || runtime.block_on(ascend(calls, async || leased.next().await.ok()));
    let plain = || runtime.block_on(ascend(calls, async || fixed.next_async().await.ok()));
    in_turns(rounds, [&ours, &plain]).map(|time| time / calls as f64)
}

/// Takes `count` ids, and checks that each is greater than the last.
async fn ascend(count: usize, next: impl AsyncFn() -> Option<SnowflakeId>) {
    let mut last = None;
    for _ in 0..count {
        let id = next().await;
        assert!(id > last, "an id is missing or out of order");
        last = id;
    }
}
