//! Conditional requests and status 304.

use std::time::Duration;

use http::Method;
use tokio::time::advance;

use super::origin::{Origin, reply};

const MODIFIED: &str = "Thu, 01 Jan 2026 00:00:00 GMT";
const EARLIER: &str = "Wed, 31 Dec 2025 00:00:00 GMT";
const LATER: &str = "Fri, 02 Jan 2026 00:00:00 GMT";

#[tokio::test(start_paused = true)]
async fn a_matching_conditional_request_gets_status_304() {
    let origin = Origin::new(|_, _| async {
        let headers = format!(
            "cache-control: max-age=60 | etag: W/\"a\" | last-modified: {MODIFIED} | \
             content-length: 4"
        );
        Ok(reply(200, &headers, "text"))
    });

    origin.get("").await;
    for (condition, status) in [
        ("if-none-match: \"a\"".to_owned(), 304),
        ("if-none-match: \"b\", W/\"a\"".to_owned(), 304),
        ("if-none-match: \"b\" | if-none-match: \"a\"".to_owned(), 304),
        ("if-none-match: *".to_owned(), 304),
        ("if-none-match: \"b\"".to_owned(), 200),
        (format!("if-modified-since: {MODIFIED}"), 304),
        (format!("if-modified-since: {LATER}"), 304),
        (format!("if-modified-since: {EARLIER}"), 200),
        ("if-modified-since: yesterday".to_owned(), 200),
        // `If-None-Match` takes precedence, so the matching date is ignored.
        (format!("if-none-match: \"b\" | if-modified-since: {MODIFIED}"), 200),
    ] {
        let answer = origin.get(&condition).await;
        assert_eq!(answer.status, status, "{condition}");
        assert_eq!(answer.body, if status == 304 { "" } else { "text" });
        assert_eq!(answer.header("etag"), "W/\"a\"");
        assert_eq!(answer.header("content-length"), if status == 304 { "" } else { "4" });
    }
    assert_eq!(origin.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_successful_responses_become_status_304() {
    let origin = Origin::new(|_, _| async {
        Ok(reply(404, "cache-control: max-age=60 | etag: \"a\"", "not found"))
    });
    for _ in 0..2 {
        assert_eq!(origin.get("if-none-match: \"a\"").await.status, 404);
    }
}

/// tower-http's `not_found_service` changes each status to 404, even that of a 304.
#[tokio::test(start_paused = true)]
async fn conditional_requests_do_not_empty_a_cached_error_page() {
    let origin = Origin::new(|request, number| async move {
        let body = if request.headers().contains_key("if-none-match") { "" } else { "page" };
        let headers = if number == 1 { "" } else { "cache-control: max-age=60 | etag: \"a\"" };
        Ok(reply(404, headers, body))
    });

    // The first response turns request collapsing off, so the next request keeps its condition.
    origin.get("").await;
    origin.get("if-none-match: *").await;
    for _ in 0..4 {
        assert_eq!(origin.get("").await.body, "page");
        advance(Duration::from_secs(30)).await;
    }
    assert_eq!(origin.calls(), 4);
}

#[tokio::test(start_paused = true)]
async fn an_expired_response_is_always_fetched_in_full() {
    for (condition, status) in [("", 200), ("if-none-match: \"a\"", 304)] {
        let origin = Origin::new(|request, number| async move {
            assert!(request.headers().keys().eq(["host"]));
            Ok(reply(200, "cache-control: max-age=60 | etag: W/\"a\"", number.to_string()))
        });

        origin.get("").await;
        advance(Duration::from_secs(60)).await;
        assert_eq!(origin.get(condition).await.status, status);
        assert_eq!(origin.get("").await.body, "2");
    }
}

/// Browsers revalidate a `no-cache` page on each visit, so their conditional requests must reach
/// the service.
#[tokio::test(start_paused = true)]
async fn conditional_requests_reach_the_service_if_the_cache_does_not_store_the_response() {
    let origin = Origin::new(|request, _| async move {
        let is_known = request.headers().contains_key("if-none-match");
        let status = if is_known { 304 } else { 200 };
        Ok(reply(status, "cache-control: no-cache | etag: \"a\"", ""))
    });
    assert_eq!(origin.get("").await.status, 200);
    assert_eq!(origin.get("if-none-match: \"a\"").await.status, 304);
}

#[tokio::test(start_paused = true)]
async fn conditional_requests_do_not_prevent_a_response_from_being_cached() {
    let origin = Origin::new(|request, number| async move {
        let is_known = request.headers().contains_key("if-none-match");
        let public = "cache-control: max-age=60 | etag: \"a\"";
        let headers = if number == 1 { "cache-control: no-store" } else { public };
        Ok(reply(if is_known { 304 } else { 200 }, headers, ""))
    });

    origin.get("").await;
    for _ in 0..12 {
        assert_eq!(origin.get("if-none-match: \"a\"").await.status, 304);
        advance(Duration::from_secs(1)).await;
    }
    assert_eq!(origin.get("").await.status, 200);
    assert_eq!(origin.get("").await.header("age"), "0");
}

#[tokio::test(start_paused = true)]
async fn the_age_header_grows_until_the_response_expires() {
    let origin =
        Origin::new(|_, _| async { Ok(reply(200, "cache-control: max-age=60 | age: 7", "")) });
    // The first response comes from the service. Its `Age` of 7 seconds is as if the response had
    // already passed through another cache.
    assert_eq!(origin.get("").await.header("age"), "7");
    advance(Duration::from_secs(3)).await;
    assert_eq!(origin.get("").await.header("age"), "10");
    advance(Duration::from_secs(49)).await;
    assert_eq!(origin.get("").await.header("age"), "59");
    advance(Duration::from_secs(1)).await;
    assert_eq!(origin.get("").await.header("age"), "7");
    let response = origin.send(Method::GET, "http://api.example/new", "").await.unwrap();
    assert_eq!(response.headers()["age"], "7");
}
