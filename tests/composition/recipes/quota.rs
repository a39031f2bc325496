//! The advice in the guide's chapter "Call an API with a quota", against a simulated provider.

use std::cell::Cell;
use std::error::Error;
use std::future::{pending, ready};
use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response};
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, stream};
use http_body_util::BodyExt;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};
use voussoir::breaker::{Bulkhead, CircuitBreaker, Policy, PolicyBuilder, PolicyRegistry, Retry};
use voussoir::ratelimit::TokenBucket;
use voussoir::tower::{PolicyLayer, ReplayBody};

use crate::service::{MS, SECOND};

const WORKERS: usize = 32;
const HOUR: Duration = Duration::from_hours(1);

/// How the simulated API provider responds to a request, after a delay of 100 ms.
#[derive(Clone, Copy, Debug)]
enum Reply {
    Status(u16),
    /// Status 429 with `Retry-After: 60`.
    Refusal,
    Hang,
    /// An event stream that lasts this many seconds.
    Stream(u32),
}

async fn respond(reply: Reply) -> io::Result<Response<Body>> {
    sleep(100 * MS).await;
    let head = Response::builder();

    let response = match reply {
        Reply::Status(status) => head.status(status).body(Body::empty()),
        Reply::Refusal => head.status(429).header("retry-after", 60).body(Body::empty()),
        Reply::Hang => pending().await,
        Reply::Stream(seconds) => {
            let event = |_| sleep(5 * SECOND).map(|()| io::Result::Ok("data: word\n\n"));
            let events = Body::from_stream(stream::iter(0..seconds / 5).then(event));
            head.header("content-type", "text/event-stream").body(events)
        }
    };
    Ok(response.unwrap())
}

/// Sends a request and reads its response, and returns whether that succeeded. The provider answers
/// with `fault` until the time `until`, and with status 200 afterward.
async fn send(layer: &PolicyLayer, request: Request<Body>, fault: Reply, until: Instant) -> bool {
    let provider = service_fn(move |_: Request<ReplayBody<Body>>| {
        respond(if Instant::now() < until { fault } else { Reply::Status(200) })
    });
    let Ok(response) = layer.layer(provider).oneshot(request).await else { return false };
    response.status() == 200 && response.into_body().collect().await.is_ok()
}

fn post() -> Request<Body> {
    Request::post("http://api.example/").body(Body::empty()).unwrap()
}

fn batch() -> PolicyBuilder {
    Policy::batch(120 * SECOND).rate_limit(TokenBucket::per_minute(500))
}

fn idempotent_layer(options: PolicyBuilder) -> PolicyLayer {
    PolicyLayer::new(options.build().unwrap()).idempotent(|_| true)
}

#[tokio::test(start_paused = true)]
async fn post_requests_in_a_batch_survive_an_outage_if_the_layer_marks_them_idempotent() {
    for fault in [Reply::Status(503), Reply::Hang] {
        let failed = async |layer: PolicyLayer| {
            let until = Instant::now() + 10 * SECOND;
            let results = stream::iter(0..200).map(|_| send(&layer, post(), fault, until));
            results.buffer_unordered(WORKERS).filter(|is_ok| ready(!is_ok)).count().await
        };

        assert_eq!(failed(idempotent_layer(batch())).await, 0, "{fault:?}");
        let only_the_policy = PolicyLayer::new(batch().idempotent().build().unwrap());
        assert!(failed(only_the_policy).await >= WORKERS, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_timeout_a_batch_gives_up_within_five_minutes_if_the_provider_stays_down() {
    for fault in [Reply::Status(503), Reply::Hang, Reply::Refusal] {
        let stops_within_five_minutes = async |options| {
            let layer = idempotent_layer(options);
            let until = Instant::now() + 24 * HOUR;

            let failures_in_a_row = Cell::new(0);
            let jobs = (0..2_000).take_while(|_| failures_in_a_row.get() < WORKERS);
            let batch = stream::iter(jobs).for_each_concurrent(WORKERS, async |_| {
                assert!(!send(&layer, post(), fault, until).await);
                failures_in_a_row.set(failures_in_a_row.get() + 1);
            });
            timeout(300 * SECOND, batch).await.is_ok()
        };

        assert!(stops_within_five_minutes(batch().timeout(120 * SECOND)).await, "{fault:?}");
        assert!(!stops_within_five_minutes(batch()).await, "{fault:?}");
    }
}

/// Crawls 500 pages, a fifth of which are on one bad host. Returns how many of the other 400 are
/// done after 20 s.
async fn crawl(options: PolicyBuilder, fault: Reply, calls_per_host: usize) -> u32 {
    let layer = PolicyLayer::by_host(PolicyRegistry::new(options, 10_000).unwrap());
    let hosts: Vec<_> = (0..25).map(|_| Semaphore::new(calls_per_host)).collect();
    let workers = Semaphore::new(WORKERS);
    let until = Instant::now() + HOUR;
    let done = Cell::new(0);

    let fetch = async |page: usize| {
        let (host, reply) =
            if page.is_multiple_of(5) { (0, fault) } else { (page % 25, Reply::Status(200)) };
        let _turn_of_host = hosts[host].acquire().await;
        let _worker = workers.acquire().await;

        let request = Request::get(format!("http://{host}.example/")).body(Body::empty()).unwrap();
        if send(&layer, request, reply, until).await {
            done.set(done.get() + 1);
        }
    };
    let _ = timeout(20 * SECOND, join_all((0..500).map(fetch))).await;
    done.get()
}

#[tokio::test(start_paused = true)]
async fn a_bad_host_cannot_stall_a_crawler_that_limits_each_hosts_share_of_the_workers() {
    let crawler = Policy::builder()
        .timeout(600 * SECOND)
        .attempt_timeout(30 * SECOND)
        .retry(Retry::default())
        .pause_on_refusal()
        .rate_limit_max_wait(Duration::MAX);
    let with_bulkhead = crawler.clone().bulkhead(Bulkhead::builder(2).queue(1_000, Duration::MAX));

    for fault in [Reply::Refusal, Reply::Hang] {
        assert_eq!(crawl(crawler.clone(), fault, 2).await, 400, "{fault:?}");
        assert!(crawl(crawler.clone(), fault, 500).await < 200, "{fault:?}");
        assert!(crawl(with_bulkhead.clone(), fault, 500).await < 200, "{fault:?}");
    }
}

#[derive(Clone, Hash)]
struct Tenant(&'static str);

#[expect(clippy::items_after_statements, reason = "the macro checks the page before the constant")]
fn layer_for_tenants(calls_per_second: u32) -> Result<PolicyLayer, Box<dyn Error>> {
    as_shown_in! { "src/guide/quota.md":
        const MAX_WAIT: Duration = Duration::from_secs(1);
    }
    let quota = TokenBucket::per_second(calls_per_second);

    as_shown_in! { "src/guide/quota.md":
        let policy = Policy::builder()
            .timeout(Duration::from_secs(20))
            .rate_limit(quota)
            .rate_limit_max_wait(MAX_WAIT)
            .bulkhead(Bulkhead::builder(200).queue(200, MAX_WAIT))
            .breaker(CircuitBreaker::builder())
            .build()?;

        let layer = PolicyLayer::new(policy)
            .key(|request| request.extensions.get::<Tenant>().cloned())
            .hold_through_body()
            .body_timeout(Duration::from_mins(1));
    }
    Ok(layer)
}

/// Sends `count` requests to the simulated API for a tenant, one every `interval`, and returns how
/// many fail.
async fn failed_chats(
    layer: &PolicyLayer,
    tenant: &'static str,
    count: u32,
    interval: Duration,
    reply: Reply,
) -> usize {
    let chat = async |index| {
        sleep(index * interval).await;
        let mut request = post();
        request.extensions_mut().insert(Tenant(tenant));
        send(layer, request, reply, Instant::now() + HOUR).await
    };
    join_all((0..count).map(chat)).await.into_iter().filter(|is_ok| !is_ok).count()
}

#[tokio::test(start_paused = true)]
async fn a_tenant_that_floods_or_opens_long_streams_does_not_lock_out_another() {
    for (count, interval, reply) in
        [(1_000, 10 * MS, Reply::Status(200)), (400, 25 * MS, Reply::Stream(30))]
    {
        let failed = async |honest_name| {
            let layer = layer_for_tenants(50).unwrap();
            let honest = failed_chats(&layer, honest_name, 64, 251 * MS, Reply::Stream(5));
            let greedy =
                sleep(6 * SECOND).then(|()| failed_chats(&layer, "greedy", count, interval, reply));
            tokio::join!(honest, greedy).0
        };

        assert_eq!(failed("honest").await, 0, "{reply:?}");
        assert!(failed("greedy").await >= 5, "{reply:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_tenant_gets_only_one_stream_while_another_holds_many_long_ones() {
    let layer = layer_for_tenants(50).unwrap();
    let greedy = failed_chats(&layer, "greedy", 200, 25 * MS, Reply::Stream(30));
    let new =
        sleep(6 * SECOND).then(|()| failed_chats(&layer, "new", 3, 100 * MS, Reply::Stream(5)));

    assert_eq!(tokio::join!(greedy, new), (40, 2));
}

/// Seven busy tenants have one worker each, and the eighth has 20. A quiet tenant sends a request
/// about every two seconds.
#[tokio::test(start_paused = true)]
async fn the_wait_protects_a_quiet_tenant_from_eight_busy_ones() {
    let failed = async |layer: PolicyLayer| {
        let worker = async |tenant| loop {
            failed_chats(&layer, tenant, 1, MS, Reply::Status(200)).await;
        };
        let tenants = ["a", "b", "c", "d", "e", "f", "g"].into_iter().chain(["greedy"; 20]);
        let busy = join_all(tenants.map(worker));

        tokio::select! {
            biased;
            failed = failed_chats(&layer, "quiet", 30, 2_030 * MS, Reply::Status(200)) => failed,
            _ = busy => unreachable!("the workers never stop"),
        }
    };
    assert_eq!(failed(layer_for_tenants(10).unwrap()).await, 0);

    // At this quota, the same wait covers only two calls.
    assert!(failed(layer_for_tenants(2).unwrap()).await >= 5);
}
