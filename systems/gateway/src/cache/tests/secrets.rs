//! Checks that a response meant for one client never reaches another.

use std::time::Duration;

use futures_util::future::join_all;
use http::{Method, Request};
use tokio::time::{advance, sleep};

use super::origin::{Origin, parse, read, reply};
use crate::cache::ResponseCache;

/// Returns a service that answers with the client's name from the `x-client` header.
fn greeter(headers: &'static str) -> Origin {
    Origin::new(move |request, _| async move {
        sleep(Duration::from_secs(1)).await;
        let name = request.headers().get("x-client").unwrap().to_str().unwrap().to_owned();
        Ok(reply(200, headers, name))
    })
}

/// Sends two waves of 20 concurrent requests, and returns how many got another client's response.
async fn leaked_responses(origin: &Origin, method: &Method, headers: &str) -> usize {
    let mut count = 0;
    for _ in 0..2 {
        let answers = (0..20).map(|client| async move {
            let headers = format!("{headers} | x-client: {client}");
            let answer = origin.send(method.clone(), "http://api.example/", &headers).await;
            read(answer.unwrap()).await.body != client.to_string()
        });
        count += join_all(answers).await.into_iter().filter(|is_leaked| *is_leaked).count();
    }
    count
}

#[tokio::test(start_paused = true)]
async fn private_responses_are_not_shared() {
    for headers in [
        "",
        "cache-control: private, max-age=60",
        "cache-control: Private=\"x-name\", max-age=60",
        "cache-control: No-Store, max-age=60",
        "cache-control: max-age=60 | cache-control: private=é",
        "cache-control: max-age=60 | vary: x-client, é",
        "cache-control: no-cache, max-age=60",
        "cache-control: max-age=60 | cache-control: private",
        "cache-control: max-age=60 | set-cookie: session=1",
        "cache-control: public, max-age=60 | set-cookie: session=1",
        "cache-control: public, immutable, max-age=60 | set-cookie: session=1",
        "cache-control: max-age=60 | vary: *",
        "cache-control: max-age=60 | vary: accept, *",
        "cache-control: max-age=60 | vary: accept | vary: *",
    ] {
        let origin = greeter(headers);
        assert_eq!(leaked_responses(&origin, &Method::GET, "").await, 0, "{headers}");
        assert_eq!(origin.calls(), 40, "{headers}");
    }
}

#[tokio::test(start_paused = true)]
async fn responses_are_not_shared_if_the_request_method_or_a_request_header_is_uncacheable() {
    for (method, headers) in [
        (Method::GET, "authorization: Bearer secret"),
        (Method::GET, "range: bytes=0-1"),
        (Method::GET, "if-match: \"a\""),
        (Method::GET, "if-unmodified-since: Thu, 01 Jan 2026 00:00:00 GMT"),
        (Method::GET, "upgrade: websocket"),
        (Method::GET, "cache-control: No-Store"),
        (Method::HEAD, ""),
        (Method::OPTIONS, ""),
        (Method::POST, ""),
        (Method::PUT, ""),
        (Method::DELETE, ""),
        (Method::from_bytes(b"QUERY").unwrap(), ""),
    ] {
        let origin = greeter("cache-control: public, max-age=60");
        assert_eq!(leaked_responses(&origin, &method, headers).await, 0, "{method} {headers}");
        assert_eq!(origin.calls(), 40, "{method} {headers}");
    }
}

/// A proxy in front can name the user in a header that does not look like a credential, such as
/// `x-client`. If the route adds `Authorization`, RFC 9111 §3.5 lets the server omit `private`.
#[tokio::test(start_paused = true)]
async fn a_routes_authorization_shares_only_marked_responses() {
    for (headers, is_shared) in [
        ("cache-control: max-age=60", false),
        ("cache-control: max-age=60, immutable", false),
        ("cache-control: max-age=60, proxy-revalidate", false),
        ("cache-control: max-age=0, stale-while-revalidate=60", false),
        ("expires: Fri, 01 Jan 2100 00:00:00 GMT", false),
        ("cache-control: public, private, max-age=60", false),
        ("cache-control: public, max-age=60", true),
        ("cache-control: max-age=60 | cache-control: Public", true),
        ("cache-control: s-maxage=60", true),
        ("cache-control: max-age=60, must-revalidate", true),
    ] {
        let own_header = "authorization: Bearer route";
        let mut origin = greeter(headers);
        origin.cache = ResponseCache::new(1 << 20, parse(own_header));

        let leaked = leaked_responses(&origin, &Method::GET, own_header).await;
        assert_eq!(leaked, if is_shared { 38 } else { 0 }, "{headers}");
    }
}

/// A control, which shows that the tests above would notice a shared response.
#[tokio::test(start_paused = true)]
async fn public_responses_are_shared() {
    let origin = greeter("cache-control: max-age=60");
    assert_eq!(leaked_responses(&origin, &Method::GET, "").await, 38);
    assert_eq!(origin.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn requests_with_credentials_get_no_stored_response() {
    let origin = greeter("cache-control: max-age=60");
    assert_eq!(origin.get("x-client: public").await.body, "public");
    assert_eq!(origin.get("x-client: a | authorization: Basic YTph").await.body, "a");
    assert_eq!(origin.get("x-client: b").await.body, "public");
}

/// A client without access triggers a background refresh, which the service answers with status
/// 403.
#[tokio::test(start_paused = true)]
async fn a_403_for_one_client_does_not_evict_the_cached_response_for_others() {
    let origin = Origin::new(|request, number| async move {
        let is_refused = request.headers().contains_key("x-bad");
        let status = if is_refused { 403 } else { 200 };
        Ok(reply(
            status,
            if is_refused { "" } else { "cache-control: max-age=60, stale-while-revalidate=60" },
            number.to_string(),
        ))
    });

    assert_eq!(origin.get("").await.body, "1");
    advance(Duration::from_secs(60)).await;
    origin.get("x-bad: 1").await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(origin.calls(), 2);
    assert_eq!(origin.get("").await.body, "1");
}

#[tokio::test(start_paused = true)]
async fn responses_to_requests_with_a_body_are_not_shared() {
    let echo = Origin::new(|request, _| async {
        Ok(reply(200, "cache-control: max-age=60", request.into_body()))
    });
    for query in ["one", "two", "", "three"] {
        let response = echo.call(Request::new(query.into())).await.unwrap();
        assert_eq!(read(response).await.body, query);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_with_a_cookie_neither_fills_nor_reads_the_cache() {
    for headers in ["cache-control: max-age=60", "cache-control: public, s-maxage=60"] {
        let origin = greeter(headers);

        assert_eq!(
            leaked_responses(&origin, &Method::GET, "cookie: session=1").await,
            0,
            "{headers}"
        );
        assert_eq!(origin.get("x-client: visitor").await.body, "visitor");
        assert_eq!(origin.get("x-client: ada | cookie: session=1").await.body, "ada");
    }
}
