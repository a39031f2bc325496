//! Checks the documented order of the idempotency layer and other layers. Each test also shows what
//! goes wrong for a retried request if the setup is different.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use axum::extract::Request;
use axum::middleware::map_request;
use axum::{Router, routing::any};
use http::StatusCode;
use tokio::time::sleep;
use tower::ServiceExt;
use tower_http::compression::CompressionLayer;
use voussoir_breaker::Bulkhead;
use voussoir_tower::{BulkheadLayer, TimeoutLayer};

use super::{SECOND, from, layer};

/// Returns a handler that takes a second, and whose response is long enough to be compressed.
fn handler() -> Router {
    let pay = async || {
        sleep(SECOND).await;
        "paid".repeat(100)
    };
    Router::new().route("/200", any(pay))
}

async fn status(app: &Router) -> u16 {
    let mut request = from("ada", "k");
    request.headers_mut().insert("accept-encoding", "gzip".parse().unwrap());
    app.clone().oneshot(request).await.unwrap().status().as_u16()
}

/// Returns the statuses of a request, and of its retry a minute later.
async fn statuses(app: Router) -> [u16; 2] {
    let first = status(&app).await;
    sleep(60 * SECOND).await;
    [first, status(&app).await]
}

#[tokio::test(start_paused = true)]
async fn a_response_is_replayed_only_if_compression_is_outside_the_idempotency_layer() {
    assert_eq!(statuses(handler().layer(layer()).layer(CompressionLayer::new())).await, [200, 200]);
    assert_eq!(statuses(handler().layer(CompressionLayer::new()).layer(layer())).await, [200, 409]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_handler_finishes_only_if_the_timeout_is_outside_the_idempotency_layer() {
    let timeout = || TimeoutLayer::new(SECOND / 2);

    assert_eq!(statuses(handler().layer(layer()).layer(timeout())).await, [504, 200]);
    assert_eq!(statuses(handler().layer(timeout()).layer(layer())).await, [504, 409]);
}

#[tokio::test(start_paused = true)]
async fn a_shed_request_can_be_retried_only_if_third_party_load_shedding_is_the_outer_layer() {
    let shed_once = || {
        let is_overloaded = Arc::new(AtomicBool::new(true));
        map_request(move |request: Request| {
            let sheds = is_overloaded.swap(false, SeqCst);
            ready(if sheds { Err(StatusCode::SERVICE_UNAVAILABLE) } else { Ok(request) })
        })
    };

    assert_eq!(statuses(handler().layer(layer()).layer(shed_once())).await, [503, 200]);
    assert_eq!(statuses(handler().layer(shed_once()).layer(layer())).await, [503, 409]);
}

#[tokio::test(start_paused = true)]
async fn a_queued_request_can_be_retried_only_if_max_wait_is_below_handler_timeout() {
    for (max_wait, retry) in [(10 * SECOND, 200), (300 * SECOND, 409)] {
        let bulkhead = Bulkhead::builder(1).queue(1, max_wait).build();
        let app = handler().layer(BulkheadLayer::new(bulkhead.clone())).layer(layer());

        let other_work = bulkhead.try_acquire().unwrap();
        assert!(status(&app).await >= 500);
        drop(other_work);

        assert_eq!(status(&app).await, retry, "{max_wait:?}");
    }
}
