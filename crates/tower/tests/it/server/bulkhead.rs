//! Limits on concurrent requests.

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::{Router, routing};
use futures_util::future::join_all;
use futures_util::{FutureExt, stream};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};
use voussoir_breaker::Bulkhead;
use voussoir_tower::{BulkheadLayer, PermitBody, RequestPermit};

use crate::support::{drop_after, get, header, run, send, serve};

type Shared = Bulkhead;

fn bulkhead(limit: u32, queue: u32) -> Shared {
    let max_wait = Duration::from_secs(1);
    let bulkhead = Bulkhead::builder(limit).queue(queue, max_wait);
    bulkhead.build()
}

/// Sends a request to a service that takes 100 ms.
async fn send_slow(layer: &BulkheadLayer, request: Request<Body>) -> StatusCode {
    let slow = service_fn(|_: Request<Body>| async {
        sleep(Duration::from_millis(100)).await;
        Ok::<_, !>(Response::new(Body::empty()))
    });
    layer.layer(slow).oneshot(request).await.unwrap().status()
}

#[tokio::test(start_paused = true)]
async fn requests_above_the_limit_get_503_at_once() {
    let layer = BulkheadLayer::new(bulkhead(3, 0));
    let start = Instant::now();
    let requests = (0..10).map(|_| async {
        let status = send_slow(&layer, get("/")).await;
        (status.as_u16(), start.elapsed().as_millis() / 10)
    });
    let answers = join_all(requests).await;
    assert_eq!(answers[..3], [(200, 10); 3]);
    assert_eq!(answers[3..], [(503, 0); 7]);
}

#[tokio::test]
async fn a_refusal_has_a_retry_after_header() {
    let bulkhead = bulkhead(1, 0);
    let _running = bulkhead.try_acquire().unwrap();
    let refused = send(&BulkheadLayer::new(bulkhead.clone()), get("/")).await;
    assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(header(refused.headers(), "retry-after"), "1");
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_at_most_max_wait() {
    let bulkhead = bulkhead(1, 5);
    let _running = bulkhead.try_acquire().unwrap();
    let start = Instant::now();
    let status = send_slow(&BulkheadLayer::new(bulkhead.clone()), get("/")).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(start.elapsed().as_millis() / 10, 100);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn dropped_requests_leak_no_permit(polls in prop::collection::vec(0_usize..6, 20)) {
        let bulkhead = bulkhead(2, 8);
        let layer = BulkheadLayer::new(bulkhead.clone());
        let requests = polls.iter().map(|polls| drop_after(*polls, send_slow(&layer, get("/"))));
        run(join_all(requests));
        prop_assert_eq!((bulkhead.available(), bulkhead.waiting()), (2, 0));
    }
}

#[tokio::test]
async fn a_panic_leaks_no_permit() {
    fn answer() -> Response<Body> {
        panic!("a bug in a handler")
    }

    let bulkhead = bulkhead(1, 0);
    let layer = BulkheadLayer::new(bulkhead.clone());
    let broken = service_fn(|_: Request<Body>| async { Ok::<_, !>(answer()) });
    for _ in 0..3 {
        let request = layer.layer(broken).oneshot(get("/"));
        assert!(AssertUnwindSafe(request).catch_unwind().await.is_err());
    }
    assert_eq!(bulkhead.available(), 1);
}

fn request_of(client: &str, path: &str) -> Request<Body> {
    Request::get(path).header("client", client).body(Body::empty()).unwrap()
}

fn by_client(bulkhead: Bulkhead) -> BulkheadLayer {
    BulkheadLayer::by_key(bulkhead, |request| {
        Some(request.headers.get("client")?.to_str().ok()?.into())
    })
}

#[tokio::test(start_paused = true)]
async fn a_flood_from_one_client_or_of_keyless_requests_leaves_a_permit_for_other_clients() {
    for flood in [|| request_of("bob", "/"), || get("/")] {
        let layer = by_client(bulkhead(5, 0));
        let requests = (0..20).map(|_| flood()).chain([request_of("ann", "/")]);
        let statuses = join_all(requests.map(|request| send_slow(&layer, request))).await;

        let served: Vec<_> = (0..21).filter(|&index| statuses[index] == StatusCode::OK).collect();
        assert_eq!(served, [0, 1, 2, 3, 20]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_urgent_request_overtakes_a_full_queue_of_low_priority_ones() {
    for layer in [BulkheadLayer::new(bulkhead(1, 2)), by_client(bulkhead(1, 2))] {
        let layer = layer.priority(|request| u8::from(request.uri.path() != "/urgent"));
        let start = Instant::now();
        let answers = join_all(["/", "/", "/", "/urgent"].map(async |path| {
            let status = send_slow(&layer, request_of("ann", path)).await;
            (status.as_u16(), start.elapsed().as_millis() / 100)
        }));
        assert_eq!(answers.await, [(200, 1), (200, 3), (503, 0), (200, 2)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cloned_request_permit_keeps_its_slot_in_nested_bulkheads_after_a_disconnect() {
    let outer = bulkhead(1, 0);
    let inner = bulkhead(1, 0);
    let (started, work) = mpsc::channel();
    let handler = service_fn(move |request: Request<Body>| {
        started.send(request.extensions().get::<RequestPermit>().cloned()).unwrap();
        std::future::pending::<Result<Response<Body>, !>>()
    });

    let service =
        BulkheadLayer::new(outer.clone()).layer(BulkheadLayer::new(inner.clone()).layer(handler));
    assert!(timeout(Duration::from_secs(1), service.oneshot(get("/"))).await.is_err());
    let permit = work.try_recv().unwrap();
    assert_eq!([outer.available(), inner.available()], [0, 0]);

    drop(permit);
    assert_eq!([outer.available(), inner.available()], [1, 1]);
}

#[tokio::test]
async fn hold_through_body_keeps_the_permit_until_the_body_ends_fails_or_is_dropped() {
    for (last, polls, available) in [(Ok("b"), 2, 0), (Ok("b"), 3, 1), (Err("broken"), 2, 1)] {
        let bulkhead = bulkhead(1, 0);
        let handler = service_fn(move |_: Request<Body>| async move {
            Ok::<_, !>(Response::new(Body::from_stream(stream::iter([Ok("a"), last]))))
        });
        let layer = BulkheadLayer::new(bulkhead.clone()).hold_through_body();
        let mut body = layer.layer(handler).oneshot(get("/")).await.unwrap().into_body();
        assert_eq!(send(&BulkheadLayer::new(bulkhead.clone()), get("/")).await.status(), 503);

        let mut frames = Vec::new();
        for _ in 0..polls {
            frames.push(body.frame().await);
        }
        assert_eq!(bulkhead.available(), available, "{frames:?}");

        drop(body);
        assert_eq!(bulkhead.available(), 1);
    }
}

#[tokio::test]
async fn until_sent_holds_the_permit_until_the_last_chunk_is_dropped() {
    let bulkhead = bulkhead(1, 0);
    let body = PermitBody::new(Body::from("text"), bulkhead.try_acquire().unwrap());
    let chunk = body.until_sent().frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!((&chunk, bulkhead.available()), (&Bytes::from("text"), 0));

    drop(chunk);
    assert_eq!(bulkhead.available(), 1);
}

const CONNECTIONS: usize = 100;

/// Sends a request, and returns whether its status is 200.
async fn exchange(connection: &mut TcpStream) -> bool {
    connection.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        assert_ne!(connection.read_buf(&mut response).await.unwrap(), 0);
    }
    response.starts_with(b"HTTP/1.1 200")
}

/// Makes each connection send `rounds` requests, one after the other, to a handler that blocks its
/// thread for 5 ms.
///
/// Returns the sorted latencies of the requests that were served. A request's latency is measured
/// as the number of handlers that finished while it was in flight, so that the result does not
/// depend on the machine's load.
async fn compute(limit: u32, rounds: usize) -> Vec<u32> {
    let finished = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&finished);
    let handler = move || async move {
        std::thread::sleep(Duration::from_millis(5));
        counter.fetch_add(1, Ordering::Relaxed);
    };
    let layer = BulkheadLayer::new(Bulkhead::builder(limit).build());
    let address = serve(Router::new().route("/", routing::get(handler)).layer(layer)).await;

    let connections = join_all((0..CONNECTIONS).map(|_| TcpStream::connect(address))).await;
    let clients = connections.into_iter().map(async |connection| {
        let mut connection = connection.unwrap();
        let mut latencies = Vec::new();
        for _ in 0..rounds {
            let before = finished.load(Ordering::Relaxed);
            if exchange(&mut connection).await {
                latencies.push(finished.load(Ordering::Relaxed) - before);
            }
        }
        latencies
    });

    let mut latencies = join_all(clients).await.concat();
    latencies.sort_unstable();
    latencies
}

#[tokio::test]
async fn excess_requests_are_rejected_even_if_handlers_never_await() {
    let unlimited = compute(1000, 2).await;
    let limited = compute(8, 10).await;
    assert_eq!(unlimited.len(), 2 * CONNECTIONS);
    assert!((8..=5 * CONNECTIONS).contains(&limited.len()), "{} served", limited.len());

    let median = |latencies: &[u32]| latencies[latencies.len() / 2];
    assert!(5 * median(&limited) <= median(&unlimited), "{limited:?}\n{unlimited:?}");
}

/// Each handler that ends admits a queued request, so the runtime always has a task to run.
#[tokio::test]
async fn a_queue_of_computing_handlers_does_not_starve_timers() {
    const REQUESTS: u32 = 60;

    let finished = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&finished);
    let handler = service_fn(move |_| {
        let counter = Arc::clone(&counter);
        async move {
            std::thread::sleep(Duration::from_millis(3));
            counter.fetch_add(1, Ordering::Relaxed);
            Ok::<_, Infallible>(Response::new(Body::empty()))
        }
    });
    let bulkhead = Bulkhead::builder(1).queue(REQUESTS, Duration::MAX).build();
    let service = BulkheadLayer::new(bulkhead).layer(handler);
    for _ in 0..REQUESTS {
        tokio::spawn(service.clone().oneshot(get("/")));
    }

    let mut before = 0;
    while before < REQUESTS {
        sleep(Duration::from_millis(1)).await;
        let now = finished.load(Ordering::Relaxed);
        assert!(now - before <= 4, "a timer of 1 ms waited for {} handlers", now - before);
        before = now;
    }
}
