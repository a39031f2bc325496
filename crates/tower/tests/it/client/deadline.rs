//! Deadline propagation from a server to the servers that it calls.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::IntoResponse;
use axum::routing::get as route;
use axum::{Extension, Router};
use http::{HeaderName, StatusCode};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tower::{Layer, ServiceExt};
use voussoir_breaker::{AttemptError, Deadline, Policy};
use voussoir_tower::{PolicyLayer, TimeoutLayer};

use super::clients::{get, hyper, retry};
use super::server::{Reply, TestServer};

const TIMEOUT: HeaderName = HeaderName::from_static("x-timeout-ms");

/// The URL of the server that the gateway calls, and a notification that fires when that call times
/// out.
#[derive(Clone)]
struct Next {
    url: String,
    timed_out: Arc<Notify>,
}

/// Calls the next server on behalf of the caller.
async fn handler(
    Extension(deadline): Extension<Deadline>,
    State(next): State<Next>,
) -> impl IntoResponse {
    let policy = retry(3).attempt_timeout(Duration::from_mins(1)).build().unwrap();
    let client = PolicyLayer::new(policy).timeout_header(TIMEOUT).layer(hyper());
    let mut request = get(&next.url);
    request.extensions_mut().insert(deadline);

    match client.oneshot(request).await {
        Ok(response) => response.status(),
        Err(error) => {
            assert_matches!(error.cause, AttemptError::TimedOut(_));
            next.timed_out.notify_one();
            StatusCode::BAD_GATEWAY
        }
    }
}

/// Starts a server that calls `next` and has this timeout for each request. Returns the server's
/// URL.
async fn gateway(next: Next, timeout: Duration) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let app = Router::new().route("/", route(handler)).with_state(next);
    let app = app.layer(TimeoutLayer::new(timeout).header(TIMEOUT));
    tokio::spawn(async move { axum::serve(listener, app).await });
    format!("http://{address}/")
}

#[tokio::test]
async fn the_deadline_propagates_through_a_chain_of_servers() {
    let last = TestServer::start([Reply::Status(500)]).await;
    let next = |url: String| Next { url, timed_out: Arc::default() };
    let second = gateway(next(last.url()), Duration::from_secs(50)).await;
    let first = gateway(next(second), Duration::from_secs(50)).await;

    let policy = Policy::builder().timeout(Duration::from_secs(20)).build().unwrap();
    let client = PolicyLayer::new(policy).timeout_header(TIMEOUT).layer(hyper());
    let response = client.oneshot(get(&first)).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);

    let received = last.take();
    assert_eq!(received.len(), 2);
    let millis = received
        .iter()
        .map(|one| one.head.headers[TIMEOUT].to_str().unwrap().parse::<u64>().unwrap());
    let millis: Vec<_> = millis.collect();
    assert!(millis[0] <= 20_000 && millis[1] < millis[0], "{millis:?}");
}

#[tokio::test]
async fn a_gateway_gives_up_at_its_deadline_without_retrying() {
    let hanging = TestServer::start(vec![Reply::Hang; 10]).await;
    let next = Next { url: hanging.url(), timed_out: Arc::default() };
    let url = gateway(next.clone(), Duration::from_millis(300)).await;
    let policy = Policy::builder().timeout(Duration::from_secs(30)).build().unwrap();
    let response = PolicyLayer::new(policy).layer(hyper()).oneshot(get(&url)).await.unwrap();
    // The status is 504 if the gateway's `TimeoutLayer` notices the deadline first, and 502 if its
    // outgoing call does.
    assert!([StatusCode::GATEWAY_TIMEOUT, StatusCode::BAD_GATEWAY].contains(&response.status()));
    assert_eq!(hanging.count(), 1);
}

#[tokio::test]
async fn a_request_whose_deadline_has_passed_is_not_sent() {
    let server = TestServer::start([]).await;
    let mut request = get(&server.url());
    request.extensions_mut().insert(Deadline::within(Duration::ZERO));
    let client = PolicyLayer::new(retry(3).build().unwrap()).layer(hyper());
    let error = client.oneshot(request).await.unwrap_err();
    assert_matches!(error.cause, AttemptError::TimedOut(_));
    assert_eq!(server.count(), 0);
}
