//! Invalidating cached responses after the data has changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::sleep;

use super::origin::{Origin, reply};

const CHANGES: u64 = 1000;

/// Returns a service that numbers the requests it receives, and answers each with that number. It
/// takes 1 s, or 5 s if the request has an `x-slow` header.
fn counter() -> Origin {
    Origin::new(|request, number| async move {
        let is_slow = request.headers().contains_key("x-slow");
        sleep(Duration::from_secs(if is_slow { 5 } else { 1 })).await;
        let status =
            request.headers().get("x-status").map_or("200", |status| status.to_str().unwrap());
        let headers = "cache-control: max-age=60 | vary: accept";
        Ok(reply(status.parse().unwrap(), headers, number.to_string()))
    })
}

#[tokio::test(start_paused = true)]
async fn invalidate_removes_all_responses_of_one_url() {
    let origin = counter();
    let users = "http://api.example/users?page=2";
    let other = "http://api.example/users?page=1";

    for (url, accept, body) in [(users, "a", "1"), (users, "b", "2"), (other, "a", "3")] {
        assert_eq!(origin.get_url(url, &format!("accept: {accept}")).await.body, body);
    }

    origin.invalidate("api.example/users?page=2");
    for (url, accept, body) in [(users, "a", "4"), (users, "b", "5"), (other, "a", "3")] {
        assert_eq!(origin.get_url(url, &format!("accept: {accept}")).await.body, body);
    }
}

#[tokio::test(start_paused = true)]
async fn successful_writes_invalidate_their_url() {
    for (method, status, is_changed) in [
        ("POST", 200, true),
        ("POST", 303, true),
        ("PUT", 204, true),
        ("PATCH", 200, true),
        ("DELETE", 200, true),
        ("LOCK", 200, true),
        ("POST", 400, false),
        ("DELETE", 500, false),
        ("HEAD", 200, false),
        ("OPTIONS", 200, false),
    ] {
        let origin = counter();
        assert_eq!(origin.get("").await.body, "1");
        let request = format!("x-status: {status}");
        let method = method.parse::<Method>().unwrap();
        origin.send(method.clone(), "http://api.example/", &request).await.unwrap();
        let expected = if is_changed { "3" } else { "1" };
        assert_eq!(origin.get("").await.body, expected, "{method} {status}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_invalidates_the_url_in_its_location_header_only_on_the_same_host() {
    for (header, url, is_changed) in [
        ("location: /users/7", "api.example/users/7", true),
        ("location: 7?full#top", "api.example/users/7?full", true),
        ("location: ./7", "api.example/users/7", true),
        ("location: .", "api.example/users/", true),
        ("location: ../../teams/7?a=/..", "api.example/teams/7?a=/..", true),
        ("location: 7?from=http://a", "api.example/users/7?from=http://a", true),
        ("location: //api.example/users/7", "api.example/users/7", true),
        ("location: ?page=2", "api.example/users/new?page=2", true),
        ("content-location: https://API.example/users/7", "api.example/users/7", true),
        ("location: https://other.example/users/7", "other.example/users/7", false),
        ("location: https://other.example/users/7", "api.example/users/7", false),
        ("location: //other.example/users/7", "other.example/users/7", false),
    ] {
        let origin = Origin::new(move |_, number| async move {
            Ok(reply(200, &format!("cache-control: max-age=60 | {header}"), number.to_string()))
        });
        let url = format!("http://{url}");
        origin.get_url(&url, "").await;
        origin.send(Method::POST, "http://api.example/users/new?a=/b", "").await.unwrap();
        assert_eq!(origin.get_url(&url, "").await.body == "3", is_changed, "{header}");
    }
}

#[tokio::test]
async fn a_grpc_error_does_not_invalidate_its_url() {
    let origin = Origin::new(|request, number| async move {
        let is_call = request.method() == Method::POST;
        let headers = if is_call { "grpc-status: 14" } else { "cache-control: max-age=60" };
        Ok(reply(200, headers, number.to_string()))
    });

    origin.get("").await;
    origin.send(Method::POST, "http://api.example/", "").await.unwrap();
    assert_eq!(origin.get("").await.body, "1");
}

/// The response must not be stored, because the service may have read the data before the change.
#[tokio::test(start_paused = true)]
async fn a_load_that_began_before_an_invalidation_is_not_stored() {
    let origin = counter();
    let early = origin.get("");
    let change = async {
        sleep(Duration::from_millis(500)).await;
        origin.invalidate("api.example/");
    };

    let (early, ()) = tokio::join!(early, change);
    assert_eq!(early.body, "1");
    assert_eq!(origin.get("").await.body, "2");
}

#[tokio::test(start_paused = true)]
async fn a_get_after_a_write_does_not_join_a_fetch_that_began_before_the_write() {
    let origin = counter();
    let change = async {
        sleep(Duration::from_millis(500)).await;
        origin.send(Method::POST, "http://api.example/", "").await.unwrap();
        origin.get("").await.body
    };
    let slow = origin.get("x-slow: 1");
    assert_eq!(tokio::join!(slow, change).1, "3");
}

#[tokio::test(start_paused = true)]
async fn a_refresh_that_began_before_an_invalidation_is_not_stored() {
    let origin = counter();
    origin.get("").await;
    sleep(Duration::from_secs(60)).await;

    let refresh = origin.get("");
    let change = async {
        sleep(Duration::from_millis(500)).await;
        origin.invalidate("api.example/");
    };
    assert_eq!(tokio::join!(refresh, change).0.body, "2");
    assert_eq!(origin.get("").await.body, "3");
}

#[tokio::test(start_paused = true)]
async fn a_pending_response_is_still_cached_if_a_different_url_is_invalidated() {
    let origin = counter();
    let load = origin.get("");
    let change = async {
        sleep(Duration::from_millis(500)).await;
        origin.invalidate("api.example/other");
    };
    tokio::join!(load, change);
    assert_eq!(origin.get("").await.body, "1");
}

/// Clients keep reading while the data changes. Once `invalidate` has returned, no new request may
/// get the older data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_that_starts_after_an_invalidation_gets_the_old_data() {
    let data = Arc::new(AtomicU64::new(0));
    let source = Arc::clone(&data);
    let origin = Origin::new(move |_, number| {
        let found = source.load(Ordering::SeqCst);
        async move {
            for _ in 0..number % 7 {
                yield_now().await;
            }
            let headers = "cache-control: max-age=60 | vary: accept | etag: \"a\"";
            Ok(reply(200, headers, found.to_string()))
        }
    });

    let invalidated = Arc::new(AtomicU64::new(0));
    let reads = Arc::new(AtomicU64::new(0));
    let readers = (0..8).map(|reader| {
        let origin = origin.clone();
        let invalidated = Arc::clone(&invalidated);
        let reads = Arc::clone(&reads);
        let new = if reader % 4 == 0 { "| cache-control: no-cache" } else { "" };
        let headers = format!("accept: {} {new}", reader % 2);
        tokio::spawn(async move {
            let mut oldest = 0;
            while oldest < CHANGES {
                oldest = invalidated.load(Ordering::SeqCst);
                let found: u64 = origin.get(&headers).await.body.parse().unwrap();
                assert!(found >= oldest, "{found} is older than {oldest}");
                reads.fetch_add(1, Ordering::SeqCst);
                yield_now().await;
            }
        })
    });

    let readers: Vec<_> = readers.collect();
    for change in 1..=CHANGES {
        data.store(change, Ordering::SeqCst);
        origin.invalidate("api.example/");
        invalidated.store(change, Ordering::SeqCst);
        let enough = reads.load(Ordering::SeqCst) + change % 40;
        while reads.load(Ordering::SeqCst) < enough && !readers.iter().any(JoinHandle::is_finished)
        {
            yield_now().await;
        }
    }
    join_all(readers).await.into_iter().for_each(Result::unwrap);
}

/// A regression test. Each invalidation used to be recorded in every waiting request, so
/// invalidations got slower as more requests were waiting.
#[tokio::test(start_paused = true)]
async fn an_invalidation_allocates_no_extra_memory_for_pending_requests() {
    let origin = counter();
    let change = || {
        let changes =
            || (0..1500).for_each(|page| origin.invalidate(&format!("api.example/{page}")));
        allocation_counter::measure(changes).bytes_total
    };

    let alone = change();
    for (client, origin) in vec![origin.clone(); 500].into_iter().enumerate() {
        tokio::spawn(async move { origin.get_url(&format!("/news?client={client}"), "").await });
    }
    sleep(Duration::from_millis(1)).await;
    assert_eq!((origin.calls(), change()), (500, alone));
}
