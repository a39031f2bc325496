//! Answering `HEAD` requests from cached `GET` responses.

use std::time::Duration;

use http::Method;
use tokio::time::{advance, sleep};

use super::origin::{FullResponse, Origin, read, reply};
use crate::protocol::problem::Problem;

const MINUTE: Duration = Duration::from_secs(60);

/// Returns a service that, like a real server, answers `HEAD` without a body. It fails for requests
/// with an `x-fail` header.
fn page(headers: &'static str) -> Origin {
    Origin::new(move |request, number| async move {
        sleep(Duration::from_millis(100)).await;
        let body =
            if request.method() == Method::HEAD { String::new() } else { format!("page {number}") };
        if request.headers().contains_key("x-fail") {
            Err(Problem::ConnectFailed)
        } else {
            Ok(reply(200, headers, body))
        }
    })
}

async fn head(origin: &Origin, headers: &str) -> FullResponse {
    read(origin.send(Method::HEAD, "http://api.example/", headers).await.unwrap()).await
}

#[tokio::test(start_paused = true)]
async fn a_head_request_gets_the_headers_and_the_length_of_a_cached_response() {
    let origin = page("cache-control: max-age=60, stale-if-error=60 | etag: \"a\"");
    origin.get("").await;

    let answer = head(&origin, "").await;
    assert_eq!((&*answer.body, answer.header("content-length")), ("", "6"));
    assert_eq!(head(&origin, "if-none-match: \"a\"").await.status, 304);
    assert_eq!(origin.calls(), 1);

    advance(MINUTE).await;
    let stale = head(&origin, "x-fail: 1").await;
    assert_eq!((&*stale.body, stale.header("age")), ("", "60"));
}

#[tokio::test(start_paused = true)]
async fn a_get_request_is_never_answered_with_a_head_response() {
    let origin = page("cache-control: max-age=60");
    for expected in ["page 2", "page 4"] {
        let (_, answer) = tokio::join!(head(&origin, ""), origin.get(""));
        assert_eq!(answer.body, expected);
        assert_eq!(origin.get("").await.body, expected);
        advance(MINUTE).await;
    }

    head(&origin, "").await;
    assert_eq!(origin.get("").await.body, "page 6");
}

#[tokio::test(start_paused = true)]
async fn a_head_request_shares_the_response_of_a_get_request_in_flight() {
    let origin = page("cache-control: max-age=60");
    origin.get("").await;
    advance(MINUTE).await;

    let (_, answer) = tokio::join!(origin.get(""), head(&origin, ""));
    assert_eq!((&*answer.body, answer.header("content-length"), origin.calls()), ("", "6", 2));
}

#[tokio::test(start_paused = true)]
async fn a_head_request_never_refreshes_the_cached_get_response() {
    const HEADERS: &str = "cache-control: max-age=60, stale-while-revalidate=60";
    let origin = page(HEADERS);
    origin.get("").await;
    advance(MINUTE).await;

    let probe =
        Origin::with_cache(origin.cache.clone(), |_, _| async { Ok(reply(200, HEADERS, "")) });
    assert_eq!(head(&probe, "").await.header("content-length"), "6");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(origin.get("").await.body, "page 1");
}

#[tokio::test(start_paused = true)]
async fn a_404_for_a_head_request_does_not_remove_the_stale_response() {
    let origin = page("cache-control: max-age=60, stale-if-error=60");
    origin.get("").await;
    advance(MINUTE).await;

    let router = Origin::with_cache(origin.cache.clone(), |_, _| async { Ok(reply(404, "", "")) });
    assert_eq!(head(&router, "").await.status, 404);
    assert_eq!(origin.get("x-fail: 1").await.body, "page 1");
}
