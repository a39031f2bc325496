//! Responses after their time: refreshed in the background, or used because the service fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use tokio::time::{Instant, advance, sleep};
use tower::{Layer, ServiceExt, service_fn};
use voussoir_tower::{CacheLayer, TimeoutLayer};

use super::origin::{Origin, Reply, reply};

fn layer() -> CacheLayer {
    CacheLayer::new(1 << 20)
}

/// The service needs a second for each response.
fn slow(layer: CacheLayer, headers: &'static str) -> Origin {
    Origin::with_layer(layer, move |_, number| async move {
        sleep(Duration::from_secs(1)).await;
        Ok(reply(200, headers, number.to_string()))
    })
}

#[tokio::test(start_paused = true)]
async fn one_refresh_runs_while_clients_get_the_old_response() {
    let by_option = layer().stale_while_revalidate(Duration::from_secs(30));
    for origin in [
        slow(by_option, "cache-control: max-age=60"),
        slow(layer(), "cache-control: max-age=60, stale-while-revalidate=30"),
    ] {
        origin.get("").await;
        advance(Duration::from_secs(60)).await;
        let began = Instant::now();
        let answers = join_all((0..200).map(|_| origin.get(""))).await;
        assert!(answers.iter().all(|answer| answer.body == "1" && answer.header("age") == "61"));
        assert_eq!(began.elapsed(), Duration::ZERO);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(origin.get("").await.body, "2");
        assert_eq!(origin.calls(), 2);
        // The new response is too old now.
        advance(Duration::from_secs(90)).await;
        assert_eq!(origin.get("").await.body, "3");
    }
}

/// No client waits for a refresh, so no client can end it.
#[tokio::test(start_paused = true)]
async fn a_refresh_that_hangs_or_panics_blocks_nobody() {
    for panics in [false, true] {
        let layer = layer().stale_while_revalidate(Duration::from_secs(5 * 60));
        let origin = Origin::with_layer(layer, move |_, number| async move {
            if number == 2 {
                assert!(!panics, "intended");
                std::future::pending::<()>().await;
            }
            Ok(reply(200, "cache-control: max-age=60", number.to_string()))
        });
        origin.get("").await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(origin.get("").await.body, "1");
        sleep(Duration::from_secs(2 * 60)).await;
        assert_eq!(origin.get("").await.body, "1");
        sleep(Duration::from_secs(1)).await;
        assert_eq!(origin.get("").await.body, "3");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_refresh_is_repeated() {
    let layer = layer().stale_while_revalidate(Duration::from_secs(30));
    let origin = Origin::with_layer(layer, |_, number| async move {
        if number == 2 {
            Err("down")
        } else {
            Ok(reply(200, "cache-control: max-age=60", number.to_string()))
        }
    });
    origin.get("").await;
    advance(Duration::from_secs(60)).await;
    for expected in ["1", "1", "3"] {
        assert_eq!(origin.get("").await.body, expected);
        sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn some_responses_are_never_used_after_their_time() {
    for directive in ["must-revalidate", "s-maxage=60"] {
        let layer = layer()
            .stale_while_revalidate(Duration::from_secs(1000))
            .stale_if_error(Duration::from_secs(1000));
        let origin = Origin::with_layer(layer, move |_, number| async move {
            let headers = format!("cache-control: max-age=60, {directive}");
            if number == 1 { Ok(reply(200, &headers, "")) } else { Ok(reply(500, "", "")) }
        });
        origin.get("").await;
        advance(Duration::from_secs(60)).await;
        assert_eq!(origin.get("").await.status, 500, "{directive}");
    }
}

#[tokio::test(start_paused = true)]
async fn old_responses_replace_failures() {
    let failures: [fn() -> Reply; 3] = [
        || Err("down"),
        || Ok(reply(500, "", "")),
        || Ok(reply(503, "cache-control: max-age=60 | retry-after: 5", "")),
    ];
    for failure in failures {
        let layer = layer().stale_if_error(Duration::from_secs(10 * 60));
        let origin = Origin::with_layer(layer, move |_, number| async move {
            sleep(Duration::from_secs(1)).await;
            if number == 1 { Ok(reply(200, "cache-control: max-age=60", "old")) } else { failure() }
        });
        origin.get("").await;
        advance(Duration::from_secs(60)).await;
        for wave in 1..3 {
            let answers = join_all((0..50).map(|_| origin.get(""))).await;
            assert!(answers.iter().all(|answer| answer.body == "old"));
            assert_eq!(origin.calls(), 1 + 50 * wave);
        }
        // Also for clients that would prefer a new response.
        assert_eq!(origin.get("cache-control: no-cache").await.body, "old");
        advance(Duration::from_secs(10 * 60)).await;
        let last = origin.send(Method::GET, "http://api.example/", "").await;
        assert!(!last.is_ok_and(|response| response.headers().contains_key("age")));
    }
}

#[tokio::test(start_paused = true)]
async fn client_errors_are_not_replaced() {
    let layer = layer().stale_if_error(Duration::from_secs(10 * 60));
    let origin = Origin::with_layer(layer, |_, number| async move {
        Ok(reply(if number == 1 { 200 } else { 404 }, "cache-control: max-age=60", ""))
    });
    origin.get("").await;
    advance(Duration::from_secs(60)).await;
    assert_eq!(origin.get("").await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn old_responses_replace_timeouts() {
    let is_slow = Arc::new(AtomicBool::new(false));
    let service = service_fn(move |_: http::Request<axum::body::Body>| {
        let is_slow = is_slow.swap(true, Ordering::Relaxed);
        async move {
            sleep(Duration::from_secs(if is_slow { 3600 } else { 0 })).await;
            Reply::Ok(reply(200, "cache-control: max-age=60", "old"))
        }
    });
    let service = TimeoutLayer::new(Duration::from_secs(5)).layer(service);
    let layer = layer().stale_if_error(Duration::from_secs(10 * 60));
    let service = layer.layer(service);
    let get = || service.clone().oneshot(http::Request::new(axum::body::Body::empty()));
    get().await.unwrap().into_body().collect().await.unwrap();
    advance(Duration::from_secs(60)).await;
    let began = Instant::now();
    let response = get().await.unwrap();
    assert_eq!((response.status(), began.elapsed()), (StatusCode::OK, Duration::from_secs(5)));
    assert_eq!(response.headers()["age"], "65");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_page_does_not_return_in_an_outage() {
    let origin = Origin::new(|_, number| async move {
        let headers =
            if number == 1 { "cache-control: max-age=60, stale-if-error=600" } else { "" };
        Ok(reply([200, 404, 503][number - 1], headers, ""))
    });
    for status in [200, 404, 503] {
        assert_eq!(origin.get("").await.status, status);
        advance(Duration::from_secs(60)).await;
    }
}
