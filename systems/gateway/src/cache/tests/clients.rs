//! Checks that one client's failures, slowness, or headers do not cause wrong responses or errors
//! for other clients.

use std::future::pending;
use std::time::Duration;

use axum::body::Body;
use futures_util::future::join_all;
use http::Method;
use tokio::time::{Instant, advance, sleep, timeout};

use super::origin::{Origin, cache, read, reply};
use crate::protocol::problem::Problem;

const SECOND: Duration = Duration::from_secs(1);
const URL: &str = "http://api.example/";

#[tokio::test(start_paused = true)]
async fn a_failing_or_hanging_first_request_only_delays_the_others() {
    // The others wait for the rest of the first second, and then for a new fetch. If its response
    // is private, they need another second for their own.
    for (headers, millis) in [("cache-control: max-age=60", 1500), ("cache-control: private", 2500)]
    {
        for fault in ["error", "status", "hang", "panic"] {
            let origin = Origin::new(move |_, number| async move {
                sleep(SECOND).await;
                match (number, fault) {
                    (1, "error") => Err(Problem::ConnectFailed),
                    (1, "status") => Ok(reply(503, headers, "")),
                    (1, "hang") => pending().await,
                    (1, "panic") => panic!("intended"),
                    _ => Ok(reply(200, headers, "page")),
                }
            });

            let first = origin.clone();
            tokio::spawn(async move { first.send(Method::GET, URL, "").await });
            sleep(SECOND / 2).await;

            let began = Instant::now();
            let others = join_all((0..100).map(|_| origin.get(""))).await;
            assert!(others.iter().all(|answer| answer.body == "page"), "{fault}");
            assert_eq!(began.elapsed().as_millis(), millis, "{fault}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_hanging_request_does_not_cause_later_requests_to_time_out() {
    let origin = Origin::new(|_, number| async move {
        sleep(if number == 1 { 3600 * SECOND } else { SECOND }).await;
        Ok(reply(200, "cache-control: max-age=3600", "page"))
    });

    let mut requests = Vec::new();
    for origin in vec![origin; 8571] {
        requests.push(tokio::spawn(async move { timeout(2 * SECOND, origin.get("")).await }));
        sleep(Duration::from_millis(7)).await;
    }

    assert_eq!(join_all(requests).await.into_iter().flatten().flatten().count(), 8570);
}

#[tokio::test(start_paused = true)]
async fn a_slow_download_does_not_replace_a_newer_response() {
    let origin = Origin::new(|_, number| async move {
        Ok(reply(200, "cache-control: max-age=60", number.to_string()))
    });
    let slow = origin.send(Method::GET, URL, "").await.unwrap();
    assert_eq!(origin.get("").await.body, "2");
    assert_eq!(read(slow).await.body, "1");
    assert_eq!(origin.get("").await.body, "2");
}

#[tokio::test(start_paused = true)]
async fn stalled_downloads_prevent_caching_of_large_responses_but_not_of_small_ones() {
    let origin = Origin::new(|request, _| async move {
        let length = if request.uri().path() == "/" { 500_000 } else { 60_000 };
        Ok(reply(200, "cache-control: max-age=60", Body::from(vec![b'x'; length])))
    });
    let is_stored = async |url| {
        origin.get_url(url, "").await;
        origin.get_url(url, "").await.headers.contains_key("age")
    };

    let stalled = join_all((0..50).map(|_| origin.send(Method::GET, URL, ""))).await;
    assert!(!is_stored(URL).await && is_stored("/small").await);
    drop(stalled);
    assert!(is_stored(URL).await);
}

#[tokio::test(start_paused = true)]
async fn request_cache_directives_do_not_bypass_a_cached_response_and_are_not_forwarded() {
    for directive in
        ["no-cache", "max-age=0", "max-stale", "min-fresh=99", "only-if-cached", "no-store"]
    {
        let origin = Origin::new(|request, number| async move {
            assert!(request.headers().keys().eq(["host"]));
            Ok(reply(200, "cache-control: max-age=60", number.to_string()))
        });

        let headers = format!("cache-control: {directive} | pragma: no-cache");
        for headers in ["", &headers, ""] {
            assert_eq!(origin.get(headers).await.body, "1", "{directive}");
        }
        advance(60 * SECOND).await;
        assert_eq!(origin.get(&headers).await.body, "2", "{directive}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_to_forged_proxy_headers_is_not_served_to_requests_without_those_headers() {
    let origin = Origin::new(|_, number| async move {
        Ok(reply(200, "cache-control: max-age=60", number.to_string()))
    });
    let clients = [
        "x-forwarded-host: evil.example",
        "x-forwarded-proto: http",
        "x-forwarded-proto: https | x-forwarded-proto: http",
        "x-forwarded-proto: https",
        "x-forwarded-port: 1",
        "x-forwarded-prefix: /evil",
        "forwarded: for=ADDRESS;host=evil.example",
        "forwarded: for=a host=evil.example",
        "forwarded: for=ADDRESS",
        "x-forwarded-for: ADDRESS",
    ];

    for address in ["192.0.2.1", "192.0.2.2"] {
        for (number, headers) in (1..).zip(clients) {
            let answer = origin.get(&headers.replace("ADDRESS", address)).await;
            assert_eq!(answer.body.parse(), Ok(number), "{headers}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_to_forged_proxy_headers_does_not_hide_the_normal_cached_response() {
    let origin = Origin::new(|request, number| async move {
        Ok(if request.headers().contains_key("x-forwarded-proto") {
            reply(301, "cache-control: max-age=60 | location: https://api.example/", "")
        } else {
            reply(200, "cache-control: max-age=60 | vary: accept", number.to_string())
        })
    });

    assert_eq!(origin.get("").await.body, "1");
    assert_eq!(origin.get("x-forwarded-proto: http").await.status, 301);
    assert_eq!(origin.get("").await.body, "1");
}

#[tokio::test(start_paused = true)]
async fn a_slow_download_does_not_hide_a_newer_cached_response_with_a_vary_header() {
    let origin = Origin::new(|_, number| async move {
        let vary = if number == 1 { "" } else { "vary: accept" };
        Ok(reply(200, &format!("cache-control: max-age=60 | {vary}"), number.to_string()))
    });

    let slow = origin.send(Method::GET, URL, "").await.unwrap();
    assert_eq!(origin.get("").await.body, "2");
    assert_eq!(read(slow).await.body, "1");
    assert_eq!(origin.get("").await.body, "2");
}

#[tokio::test(start_paused = true)]
async fn a_slow_download_does_not_bring_a_deleted_page_back() {
    let origin = Origin::new(|_, number| async move {
        let valid = "cache-control: max-age=60";
        Ok(if number <= 2 { reply(200, valid, "page") } else { reply(404, "", "") })
    });

    origin.get("").await;
    advance(60 * SECOND).await;
    let slow = origin.send(Method::GET, URL, "").await.unwrap();
    assert_eq!(origin.get("").await.status, 404);
    read(slow).await;
    assert_eq!(origin.get("").await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn head_requests_and_new_urls_do_not_evict_a_popular_response() {
    let origin = Origin::with_cache(cache(1 << 20), |_, number| async move {
        Ok(reply(200, "cache-control: max-age=60 | vary: accept", number.to_string()))
    });

    for _ in 0..3 {
        origin.get("").await;
    }
    read(origin.send(Method::HEAD, URL, "").await.unwrap()).await;

    for number in 0..3000 {
        origin.get_url(&format!("{URL}?{number}"), "").await;
    }
    assert_eq!(origin.get("").await.body, "1");
}
