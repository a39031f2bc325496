//! Hedging: sending a second attempt while the first one is still running.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use futures_util::{StreamExt, stream};
use http::{Method, Request, Response};
use http_body::Body as _;
use http_body_util::BodyExt;
use proptest::prelude::*;
use tokio::time::timeout;
use tower::{BoxError, Layer, ServiceBuilder, ServiceExt, service_fn};
use voussoir_tower::{PolicyLayer, ReplayBody};

use super::clients::{clients, hyper, request};
use super::server::{Reply, TestServer};

/// Returns a layer that hedges after a short delay, even for writes such as `PUT`.
fn layer() -> PolicyLayer {
    PolicyLayer::new(super::clients::hedge()).hedge_if(|_| true)
}

#[tokio::test]
async fn a_hedge_resends_a_hanging_request_including_the_body() {
    for (name, client) in clients() {
        let server = TestServer::start([Reply::Hang]).await;
        let request = request(Method::PUT, &server.url(), "state");
        let response = layer().layer(client).oneshot(request).await.unwrap();
        assert_eq!(response.status(), 200, "{name}");
        let received = server.take();
        assert_eq!(received.len(), 2, "{name}");
        assert!(received.iter().all(|one| one.data == b"state"), "{name}");
    }
}

/// Even an idempotent write is risky to hedge, because the losing attempt could arrive late and
/// undo the client's next write.
#[tokio::test(start_paused = true)]
async fn only_safe_methods_are_hedged_by_default() {
    let default = PolicyLayer::new(super::clients::hedge());

    for layer in [default.clone(), default.idempotent(|_| true)] {
        for method in ["GET", "HEAD", "OPTIONS", "PUT", "DELETE", "POST", "PATCH"] {
            let attempts = Arc::new(AtomicUsize::new(0));
            let counter = Arc::clone(&attempts);
            let server = service_fn(move |_| {
                counter.fetch_add(1, Ordering::Relaxed);
                async {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    Response::builder().body(())
                }
            });

            let request = request(method.parse().unwrap(), "/", "");
            layer.layer(server).oneshot(request).await.unwrap();

            let expected = if ["GET", "HEAD", "OPTIONS"].contains(&method) { 2 } else { 1 };
            assert_eq!(attempts.load(Ordering::Relaxed), expected, "{method}");
        }
    }
}

#[tokio::test]
async fn a_post_that_is_not_idempotent_is_not_hedged() {
    for (name, client) in clients() {
        let server = TestServer::start([Reply::Slow(Duration::from_millis(100))]).await;
        let request = request(Method::POST, &server.url(), "pay");
        let response = layer().layer(client).oneshot(request).await.unwrap();
        assert_eq!(response.status(), 200, "{name}");
        assert_eq!(server.count(), 1, "{name}");
    }
}

#[tokio::test]
async fn an_idempotency_key_is_not_enough_for_a_post_to_be_hedged() {
    let server = TestServer::start([Reply::Slow(Duration::from_millis(100))]).await;
    let mut request = request(Method::POST, &server.url(), "pay");
    request.headers_mut().insert("idempotency-key", 7.into());
    assert_eq!(layer().layer(hyper()).oneshot(request).await.unwrap().status(), 200);
    assert_eq!(server.count(), 1);
}

#[tokio::test]
async fn the_slow_attempt_still_wins_if_its_hedge_fails() {
    let slow = Reply::Slow(Duration::from_millis(100));
    for (name, client) in clients() {
        for failure in [Reply::Status(500), Reply::Reset] {
            let server = TestServer::start([slow.clone(), failure]).await;
            let request = request(Method::GET, &server.url(), "");
            let response = layer().layer(client.clone()).oneshot(request).await.unwrap();
            assert_eq!(response.status(), 200, "{name}");
            assert_eq!(server.count(), 2, "{name}");
        }
    }
}

/// A hedge that cannot get a permit must neither exceed the limit nor make the call wait forever.
#[tokio::test]
async fn a_hedge_respects_the_concurrency_limit() {
    let server = TestServer::start([Reply::Slow(Duration::from_millis(100))]).await;
    let client = ServiceBuilder::new().layer(layer()).concurrency_limit(1).service(hyper());
    let response = client.oneshot(request(Method::GET, &server.url(), "")).await.unwrap();
    assert_eq!(response.status(), 200);
    assert_eq!(server.count(), 1);
}

/// An attempt that is slow to connect has not read the body yet. That must not stop the hedge from
/// sending the body, nor the slow attempt from sending it afterward.
#[tokio::test(start_paused = true)]
async fn the_hedge_and_the_first_attempt_can_both_send_a_body_that_neither_has_read_yet() {
    for failing in [1, 2] {
        let mut attempts = 0;
        let service = service_fn(move |request: Request<ReplayBody<Body>>| {
            attempts += 1;
            let number = attempts;
            async move {
                let connect = if number == 1 { 1_000 } else { 500 };
                tokio::time::sleep(Duration::from_millis(connect)).await;
                let body = request.into_body().collect().await?.to_bytes();
                assert_eq!(body, "state");
                let status = if number == failing { 500 } else { 200 };
                Ok::<_, BoxError>(Response::builder().status(status).body(number)?)
            }
        });

        let client = layer().layer(ServiceBuilder::new().buffer(1).service(service));
        let request = request(Method::PUT, "/", "state");
        let response = client.oneshot(request).await.unwrap();
        assert_eq!(response.into_body().into_inner(), 3 - failing);
    }
}

/// The hedge reads the body first, but the first attempt must still report the body's original
/// size. A wrong size would lose content, because an HTTP/1 client sends no data if the size is
/// zero, and no trailers if the size is known.
#[tokio::test(start_paused = true)]
async fn the_first_attempt_reports_the_original_body_size_after_the_hedge_has_read_the_body() {
    for limit in [4, 5] {
        let stream = Body::from_stream(stream::iter([Ok::<_, BoxError>("query")]));

        for (body, size) in [(Body::from("query"), Some(5)), (stream, None)] {
            let started = Arc::new(AtomicUsize::new(0));
            let service = service_fn(move |request: Request<ReplayBody<Body>>| {
                let connect = [100, 0][started.fetch_add(1, Ordering::Relaxed)];
                async move {
                    tokio::time::sleep(Duration::from_millis(connect)).await;
                    assert_eq!(request.body().size_hint().exact(), size);
                    request.into_body().collect().await?;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    Ok::<_, BoxError>(Response::new(()))
                }
            });

            let client = layer().replay_up_to(limit).layer(service);
            client.oneshot(Request::new(body)).await.unwrap();
        }
    }
}

/// Sends a request with a hedge, and checks that any attempt that reads the body to the end gets
/// the whole body. Each pair in `attempts` says how many milliseconds an attempt waits before it
/// reads the body, and whether that attempt succeeds.
async fn check(frames: u8, pause: u64, attempts: [(u64, bool); 2], limit: usize) {
    let whole: Vec<u8> = (0..frames).collect();
    let frames = stream::iter(whole.clone()).then(move |number| async move {
        tokio::time::sleep(Duration::from_millis(pause)).await;
        Ok::<_, BoxError>(vec![number])
    });
    let started = Arc::new(AtomicUsize::new(0));

    let service = service_fn(move |request: Request<ReplayBody<Body>>| {
        let (wait, is_success) = attempts[started.fetch_add(1, Ordering::Relaxed)];
        let whole = whole.clone();
        async move {
            tokio::time::sleep(Duration::from_millis(wait)).await;
            let body = request.into_body().collect().await?.to_bytes();
            assert_eq!(body, whole);
            let status = if is_success { 200 } else { 500 };
            Ok::<_, BoxError>(Response::builder().status(status).body(())?)
        }
    });

    let client = layer().replay_up_to(limit).layer(service);
    let request = Request::put("/").body(Body::from_stream(frames)).unwrap();
    // The timeout detects a deadlock. Time is paused, so it fires as soon as both attempts are
    // stuck.
    let result = timeout(Duration::from_secs(1_000), client.oneshot(request)).await.unwrap();
    if attempts.iter().all(|(_, is_success)| *is_success) {
        assert_eq!(result.unwrap().status(), 200);
    }
}

proptest! {
    #[test]
    fn hedged_attempts_send_whole_bodies(
        frames in 0_u8..8,
        pause in 0_u64..30,
        attempts: [(u8, bool); 2],
        limit in 0_usize..10,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = { runtime }.enable_time().start_paused(true).build().unwrap();
        let attempts = attempts.map(|(wait, is_success)| (wait.into(), is_success));
        runtime.block_on(check(frames, pause, attempts, limit));
    }
}
