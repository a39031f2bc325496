//! Limits on concurrent requests.

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use axum::body::Body;
use futures_util::FutureExt;
use futures_util::future::join_all;
use http::{Request, Response, StatusCode};
use proptest::prelude::*;
use tokio::time::{Instant, sleep};
use tower::{Layer, ServiceExt, service_fn};
use voussoir_breaker::Bulkhead;
use voussoir_tower::BulkheadLayer;

use crate::support::{drop_after, get, header, run, send};

type Shared = Bulkhead;

fn bulkhead(limit: u32, queue: u32) -> Shared {
    let max_wait = Duration::from_secs(1);
    let bulkhead = Bulkhead::builder(limit).queue(queue).max_wait(max_wait);
    bulkhead.build()
}

/// Sends a request to a service that takes 100 ms.
async fn send_slow(layer: &BulkheadLayer, request: Request<Body>) -> StatusCode {
    let slow = service_fn(|_: Request<Body>| async {
        sleep(Duration::from_millis(100)).await;
        Ok::<_, Infallible>(Response::new(Body::empty()))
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
async fn a_refusal_says_when_to_retry() {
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
    fn dropped_requests_leave_no_permit(polls in prop::collection::vec(0_usize..6, 20)) {
        let bulkhead = bulkhead(2, 8);
        let layer = BulkheadLayer::new(bulkhead.clone());
        let requests = polls.iter().map(|polls| drop_after(*polls, send_slow(&layer, get("/"))));
        run(join_all(requests));
        prop_assert_eq!((bulkhead.available(), bulkhead.waiting()), (2, 0));
    }
}

#[tokio::test]
async fn a_panic_leaves_no_permit() {
    fn answer() -> Response<Body> {
        panic!("a bug in a handler")
    }
    let bulkhead = bulkhead(1, 0);
    let layer = BulkheadLayer::new(bulkhead.clone());
    let broken = service_fn(|_: Request<Body>| async { Ok::<_, Infallible>(answer()) });
    for _ in 0..3 {
        let request = layer.layer(broken).oneshot(get("/"));
        assert!(AssertUnwindSafe(request).catch_unwind().await.is_err());
    }
    assert_eq!(bulkhead.available(), 1);
}
