//! Responses that depend on request headers, as declared by `Vary`.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::origin::{Origin, cache, reply};

#[tokio::test(start_paused = true)]
async fn each_vary_variant_of_a_url_is_loaded_once() {
    let origin = Origin::new(|request, _| async move {
        sleep(Duration::from_secs(1)).await;
        let language = request.headers().get("accept-language");
        let language = language.map_or("none", |value| value.to_str().unwrap()).to_owned();
        let encoding = request.headers().contains_key("accept-encoding");
        let vary = "cache-control: max-age=60 | vary: Accept-Language | vary: accept-encoding";
        Ok(reply(200, vary, format!("{language} {encoding}")))
    });

    let variants = [
        ("", "none false"),
        ("accept-language: de", "de false"),
        ("accept-language: en", "en false"),
        ("accept-language: en | accept-encoding: gzip", "en true"),
    ];

    for callers in [4, 200] {
        let answers = (0..callers).map(|caller| {
            let (headers, expected) = variants[caller % 4];
            let origin = &origin;
            async move { assert_eq!(origin.get(headers).await.body, expected) }
        });
        join_all(answers).await;
    }
    assert_eq!(origin.calls(), 4);
}

#[tokio::test(start_paused = true)]
async fn all_values_of_a_repeated_request_header_are_used_to_select_the_cached_variant() {
    let origin = Origin::new(|request, _| async move {
        let lines = request.headers().get_all("accept").iter().count();
        Ok(reply(200, "cache-control: max-age=60 | vary: accept", lines.to_string()))
    });
    for _ in 0..2 {
        assert_eq!(origin.get("accept: text/html").await.body, "1");
        assert_eq!(origin.get("accept: text/html | accept: text/plain").await.body, "2");
    }
}

/// A service can send different `Vary` headers for one URL, for example if one request header
/// decides whether another matters.
#[tokio::test(start_paused = true)]
async fn responses_with_different_vary_headers_are_not_mixed_up() {
    let origin = Origin::new(|request, _| async move {
        let value = |name| request.headers().get(name).map_or("", |value| value.to_str().unwrap());
        let body = format!("{} {}", value("x-one"), value("x-two"));
        let vary = if value("x-one") == "a" { "x-one" } else { "x-two" };
        Ok(reply(200, &format!("cache-control: max-age=60 | vary: {vary}"), body))
    });
    for _ in 0..3 {
        assert_eq!(origin.get("x-one: a").await.body, "a ");
        assert_eq!(origin.get("x-two: a").await.body, " a");
        assert_eq!(origin.get("x-one: b | x-two: b").await.body, "b b");
    }
}

#[tokio::test(start_paused = true)]
async fn vary_variants_count_toward_the_cache_capacity() {
    let origin = Origin::with_cache(cache(1 << 20), |_, _| async {
        Ok(reply(200, "cache-control: max-age=60 | vary: x-id", "x".repeat(1000)))
    });

    for id in 0..5000 {
        origin.get(&format!("x-id: {id}")).await;
    }

    let calls = origin.calls();
    for id in 0..5000 {
        origin.get(&format!("x-id: {id}")).await;
    }
    let hits = 5000 - (origin.calls() - calls);
    assert!(hits < 1024, "{hits} responses of 1000 bytes were found in 1 MiB");
}

#[tokio::test(start_paused = true)]
async fn a_response_with_an_invalid_vary_is_not_shared() {
    for (vary, calls) in [("accept x-user", 2), ("accept; x-user", 2), ("accept,, accept", 1)] {
        let origin = Origin::new(move |_, _| async move {
            Ok(reply(200, &format!("cache-control: max-age=60 | vary: {vary}"), ""))
        });
        origin.get("x-user: eve").await;
        origin.get("x-user: ada").await;
        assert_eq!(origin.calls(), calls, "{vary}");
    }
}
