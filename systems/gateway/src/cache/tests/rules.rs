//! A table-driven test of the caching rules in RFC 9111.

use std::time::Duration;

use tokio::time::{advance, sleep};

use super::origin::{Origin, reply};
use Outcome::{Loaded, Reused};

/// What happens to the second of two requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The request gets the cached first response.
    Reused,
    /// The request gets a new response from the service.
    Loaded,
}

/// The test cases. Each has the first response's status and headers, the seconds until the second
/// request, that request's headers, and the expected outcome.
const RULES: &[(u16, &str, u64, &str, Outcome)] = &[
    // Freshness (§4.2).
    (200, "cache-control: max-age=60", 59, "", Reused),
    (200, "cache-control: max-age=60", 60, "", Loaded),
    (200, "cache-control: MAX-AGE=60", 59, "", Reused),
    (200, "cache-control: max-age=\"60\"", 59, "", Reused),
    (200, "cache-control: max-age=0", 0, "", Loaded),
    (200, "cache-control: max-age=-1", 0, "", Loaded),
    (200, "cache-control: max-age=abc", 0, "", Loaded),
    (200, "cache-control: x-max-age=60", 0, "", Loaded),
    (200, "cache-control: foo=bar, max-age=60, baz", 59, "", Reused),
    (200, "cache-control: foo | cache-control: max-age=60", 59, "", Reused),
    (200, "cache-control: max-age=18446744073709551615", 1_000_000, "", Reused),
    (200, "cache-control: max-age=60 | age: 50", 9, "", Reused),
    (200, "cache-control: max-age=60 | age: 50", 10, "", Loaded),
    (200, "cache-control: max-age=60 | age: 60", 0, "", Loaded),
    (200, "cache-control: max-age=60 | age: 18446744073709551615", 5, "", Loaded),
    (200, "cache-control: s-maxage=60", 59, "", Reused),
    (200, "cache-control: max-age=1, s-maxage=60", 59, "", Reused),
    (200, "cache-control: max-age=60, s-maxage=1", 1, "", Loaded),
    (200, "cache-control: max-age=60 | expires: 0", 59, "", Reused),
    (
        200,
        "date: Thu, 01 Jan 2099 00:00:00 GMT | expires: Thu, 01 Jan 2099 00:01:00 GMT",
        59,
        "",
        Reused,
    ),
    (
        200,
        "date: Thu, 01 Jan 2099 00:00:00 GMT | expires: Thu, 01 Jan 2099 00:01:00 GMT",
        60,
        "",
        Loaded,
    ),
    (
        200,
        "date: Thu, 01 Jan 2099 00:00:00 GMT | expires: Thu, 01 Jan 2099 00:00:00 GMT",
        0,
        "",
        Loaded,
    ),
    (200, "expires: 0", 0, "", Loaded),
    (200, "expires: soon", 0, "", Loaded),
    (200, "expires: Thu, 01  Jan  2099 00:00:00 GMT", 0, "", Loaded),
    // Age (§1.2.2, §4.2.3, and §5.1).
    (200, "cache-control: max-age=60 | age: 99999999999999999999", 0, "", Loaded),
    (200, "cache-control: max-age=60 | age: 100, 0", 0, "", Loaded),
    (200, "cache-control: max-age=60 | age: 100;a=b", 0, "", Loaded),
    (200, "cache-control: max-age=60 | date: Thu, 01 Jan 2015 00:00:00 GMT", 0, "", Loaded),
    // A response without an explicit lifetime is never reused.
    (200, "cache-control: immutable", 0, "", Loaded),
    (200, "", 0, "", Loaded),
    (200, "cache-control: public", 0, "", Loaded),
    (200, "last-modified: Thu, 01 Jan 2015 00:00:00 GMT", 0, "", Loaded),
    // Storing (§3).
    (200, "cache-control: max-age=60, no-store", 0, "", Loaded),
    (200, "cache-control: max-age=60, private", 0, "", Loaded),
    (200, "cache-control: max-age=60, no-cache", 0, "", Loaded),
    (200, "pragma: no-cache | expires: Thu, 01 Jan 2099 00:00:00 GMT", 0, "", Loaded),
    (200, "cache-control: max-age=60, must-revalidate", 59, "", Reused),
    (200, "cache-control: max-age=60, public, immutable", 59, "", Reused),
    (203, "cache-control: max-age=60", 59, "", Reused),
    (204, "cache-control: max-age=60", 59, "", Reused),
    (206, "cache-control: max-age=60 | content-range: bytes 0-1/2", 0, "", Loaded),
    (301, "cache-control: max-age=60 | location: /new", 59, "", Reused),
    (302, "cache-control: max-age=60 | location: /new", 59, "", Reused),
    (302, "location: /new", 0, "", Loaded),
    (404, "cache-control: max-age=60", 59, "", Reused),
    (404, "", 0, "", Loaded),
    (429, "cache-control: max-age=60", 0, "", Loaded),
    (500, "cache-control: max-age=60", 0, "", Loaded),
    (599, "cache-control: max-age=60", 0, "", Loaded),
    // Validation (§4.3) is optional, and the cache does not use it.
    (200, "cache-control: max-age=60 | etag: \"a\"", 60, "", Loaded),
    // The client's directives are only advisory (§5.2.1), so they do not change whether a stored
    // response is reused.
    (200, "cache-control: max-age=60", 0, "cache-control: no-cache", Reused),
    (200, "cache-control: max-age=60, must-revalidate", 61, "cache-control: max-stale=10", Loaded),
    (200, "cache-control: max-age=60", 0, "cache-control: foo", Reused),
    // Variants (§4.1).
    (200, "cache-control: max-age=60 | vary: accept", 0, "accept: a", Reused),
    (200, "cache-control: max-age=60 | vary: accept", 0, "accept: b", Loaded),
    (200, "cache-control: max-age=60 | vary: accept", 0, "accept: a | x-other: 1", Reused),
    (200, "cache-control: max-age=60 | vary: accept, x-other", 0, "accept: a | x-other: 1", Loaded),
    (200, "cache-control: max-age=60 | vary: *", 0, "accept: a", Loaded),
];

#[tokio::test(start_paused = true)]
async fn the_cache_follows_the_rules_of_http() {
    let mut failures = Vec::new();
    for &(status, headers, seconds, request, expected) in RULES {
        let origin =
            Origin::new(
                move |_, number| async move { Ok(reply(status, headers, number.to_string())) },
            );

        let first = origin.get("accept: a").await;
        advance(Duration::from_secs(seconds)).await;
        // Unless the test case sets its own `Accept` header, send `accept: a` as the first request
        // did. Otherwise, the second request would ask for a different variant.
        let request = if request.contains("accept:") {
            request.to_owned()
        } else {
            format!("accept: a | {request}")
        };

        let second = origin.get(&request).await;
        let outcome = match (origin.calls(), second.body == first.body) {
            (1, true) => Reused,
            _ => Loaded,
        };
        if outcome != expected || second.status != status {
            failures.push(format!("{status} {headers} + {seconds} s, {request}: {outcome:?}"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[tokio::test(start_paused = true)]
async fn hop_by_hop_and_rate_limit_headers_are_not_stored() {
    let origin = Origin::new(|_, _| async {
        let connection =
            "connection: close, x-hop | x-hop: 1 | keep-alive: timeout=5 | ratelimit: a";
        let headers = "link: </a> | link: </b> | date: Thu, 01 Jan 2099 00:00:00 GMT";
        Ok(reply(200, &format!("cache-control: max-age=60 | {connection} | {headers}"), ""))
    });

    origin.get("").await;
    let second = origin.get("").await;
    for name in ["connection", "x-hop", "keep-alive", "ratelimit"] {
        assert_eq!(second.header(name), "", "{name}");
    }
    assert_eq!(second.headers.get_all("link").iter().count(), 2);
    assert_eq!(second.header("date"), "Thu, 01 Jan 2099 00:00:00 GMT");
    assert_eq!(origin.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_age_includes_the_time_that_the_fetch_took() {
    let origin = Origin::new(|_, number| async move {
        sleep(Duration::from_secs(50)).await;
        Ok(reply(200, "cache-control: max-age=60", number.to_string()))
    });
    origin.get("").await;
    assert_eq!(origin.get("").await.header("age"), "50");
    advance(Duration::from_secs(10)).await;
    assert_eq!(origin.get("").await.body, "2");
}
