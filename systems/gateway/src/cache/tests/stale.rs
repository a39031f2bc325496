//! Serving stale responses, either during a background refresh or because the service is failing.

use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use tokio::time::{Instant, advance, sleep};
use tower::{Layer, ServiceExt};
use voussoir::tower::TimeoutLayer;

use super::origin::{Origin, Reply, read, reply};
use crate::cache::CacheLayer;

const SECOND: Duration = Duration::from_secs(1);
const URL: &str = "http://api.example/";

fn layer() -> CacheLayer {
    CacheLayer::new(1 << 20)
}

/// Returns a service that takes a second for each response.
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

        // After 90 s, the new response is too old even to be served stale, so this request has to
        // wait.
        advance(Duration::from_secs(90)).await;
        assert_eq!(origin.get("").await.body, "3");
    }
}

/// A refresh runs in the background, so no client's timeout can cancel it. The cache has to give up
/// on it by itself.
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
async fn a_failed_refresh_of_a_stale_response_is_retried() {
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
async fn must_revalidate_and_s_maxage_responses_are_never_served_stale() {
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
async fn a_stale_response_is_served_if_the_service_fails() {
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
            assert_eq!(origin.calls(), 1 + wave);
        }

        // Even a client that asks for a fresh response gets the stale one.
        assert_eq!(origin.get("cache-control: no-cache").await.body, "old");
        advance(Duration::from_secs(10 * 60)).await;
        let last = origin.send(Method::GET, "http://api.example/", "").await;
        assert!(!last.is_ok_and(|response| response.headers().contains_key("age")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_404_is_not_replaced_by_a_stale_response() {
    let layer = layer().stale_if_error(Duration::from_secs(10 * 60));
    let origin = Origin::with_layer(layer, |_, number| async move {
        Ok(reply(if number == 1 { 200 } else { 404 }, "cache-control: max-age=60", ""))
    });
    origin.get("").await;
    advance(Duration::from_secs(60)).await;
    assert_eq!(origin.get("").await.status, 404);
}

/// Returns a service that answers its first request immediately, and needs `time` for each later
/// one.
fn slows_down(layer: CacheLayer, headers: &'static str, time: Duration) -> Origin {
    Origin::with_layer(layer, move |_, number| async move {
        sleep(if number == 1 { Duration::ZERO } else { time }).await;
        Ok(reply(200, headers, number.to_string()))
    })
}

#[tokio::test(start_paused = true)]
async fn a_stale_response_is_served_before_a_hanging_request_times_out() {
    for (layer, timeout, expected) in [
        (layer(), 5 * SECOND, SECOND),
        (layer(), SECOND, SECOND / 2),
        (layer().soft_timeout(SECOND / 10), 5 * SECOND, SECOND / 10),
        (layer().soft_timeout(60 * SECOND), 4 * SECOND, 2 * SECOND),
    ] {
        for headers in [
            "cache-control: max-age=60, stale-if-error=600",
            "cache-control: max-age=0, stale-if-error=600",
        ] {
            let origin = slows_down(layer.clone(), headers, 3600 * SECOND);
            let service = TimeoutLayer::new(timeout).layer(origin.service.clone());
            let get = async || {
                let request = http::Request::get(URL).body(axum::body::Body::empty()).unwrap();
                read(service.clone().oneshot(request).await.unwrap()).await
            };
            layer.invalidate("api.example/");
            get().await;
            advance(60 * SECOND).await;

            let began = Instant::now();
            assert!(join_all((0..20).map(|_| get())).await.iter().all(|answer| answer.body == "1"));
            assert_eq!(began.elapsed(), expected, "{headers}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_fetch_continues_while_later_requests_get_the_stale_response() {
    let layer = layer().stale_if_error(600 * SECOND);
    let origin = slows_down(layer, "cache-control: max-age=60", 2 * SECOND);
    origin.get("").await;
    advance(60 * SECOND).await;

    // The first request waits for the soft timeout of 1 s. The next 20 get the stale response at
    // once, and together they start only one more fetch.
    let began = Instant::now();
    assert_eq!(origin.get("").await.body, "1");
    let answers = join_all((0..20).map(|_| origin.get(""))).await;
    assert!(answers.iter().all(|answer| answer.body == "1"));
    assert_eq!((began.elapsed(), origin.calls()), (SECOND, 3));

    sleep(SECOND + SECOND / 2).await;
    assert_eq!(origin.get("").await.body, "2");
    assert_eq!(origin.layer.stats().stale_on_error, 21);
}

#[tokio::test(start_paused = true)]
async fn a_stale_response_is_not_served_if_invalidated_while_the_service_hangs() {
    let layer = layer().stale_if_error(600 * SECOND);
    let origin = slows_down(layer, "cache-control: max-age=60", 3 * SECOND);
    origin.get("").await;
    advance(60 * SECOND).await;

    let change = async {
        sleep(SECOND / 2).await;
        origin.layer.invalidate("api.example/");
    };
    let (answers, ()) = tokio::join!(join_all((0..5).map(|_| origin.get(""))), change);
    assert!(answers.iter().all(|answer| answer.body != "1"));
}

#[tokio::test(start_paused = true)]
async fn a_cached_response_with_max_age_0_is_served_only_if_the_service_fails() {
    let with_options = || layer().stale_if_error(600 * SECOND).stale_while_revalidate(600 * SECOND);
    for (layer, headers, is_covered) in [
        (layer(), "cache-control: max-age=0, stale-if-error=600", true),
        (with_options(), "cache-control: max-age=0", true),
        (layer(), "cache-control: max-age=0", false),
        (with_options(), "cache-control: max-age=0, private", false),
        (with_options(), "cache-control: max-age=0, no-cache", false),
        (with_options(), "cache-control: max-age=0, no-store", false),
        (with_options(), "cache-control: max-age=0, must-revalidate", false),
        (with_options(), "cache-control: max-age=0, proxy-revalidate", false),
        (with_options(), "cache-control: max-age=0 | set-cookie: a=b", false),
        (with_options(), "expires: 0", false),
        (with_options(), "", false),
    ] {
        let origin = Origin::with_layer(layer, move |_, number| async move {
            Ok(reply(if number <= 2 { 200 } else { 503 }, headers, number.to_string()))
        });
        for expected in ["1", "2", if is_covered { "2" } else { "3" }] {
            assert_eq!(origin.get("").await.body, expected, "{headers}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_statistics_count_each_request_once() {
    let origin = slow(layer(), "cache-control: max-age=60, stale-while-revalidate=30");
    for (seconds, headers) in [(0, ""), (0, ""), (0, "authorization: a"), (60, "")] {
        advance(seconds * SECOND).await;
        origin.get(headers).await;
    }

    let stats = origin.layer.stats();
    assert_eq!((stats.misses, stats.hits, stats.bypassed, stats.stale_hits), (1, 1, 1, 1));
    assert!((stats.hit_ratio() - 2.0 / 3.0).abs() < 1e-9 && stats.bytes > 0);
}

#[tokio::test(start_paused = true)]
async fn a_cached_response_is_not_served_in_an_outage_after_a_404_replaced_it() {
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

#[tokio::test(start_paused = true)]
async fn default_timeouts_do_not_cancel_a_fetch_before_a_long_soft_timeout() {
    for grace in [Duration::ZERO, 600 * SECOND] {
        let layer = layer().soft_timeout(120 * SECOND).stale_while_revalidate(grace);
        let origin = Origin::with_layer(layer, |_, number| async move {
            sleep(if number == 1 { SECOND } else { 100 * SECOND }).await;
            Ok(reply(200, "cache-control: max-age=600", number.to_string()))
        });
        origin.get("").await;
        sleep(600 * SECOND).await;

        join_all((0..10).map(|_| origin.get(""))).await;
        sleep(101 * SECOND).await;

        assert_eq!((origin.get("").await.body.as_str(), origin.calls()), ("2", 2));
    }
}
