//! The response cache in a whole gateway. `src/cache/tests` has the tests in paused time.

mod http_cache_tests;
mod poisoning;
mod proxies;
#[path = "../../../../crates/tower/tests/it/proxy.rs"]
mod proxy;
#[expect(dead_code, reason = "only the library's tests need all of its methods")]
#[path = "../../../../crates/tower/tests/it/server/search/raw_request.rs"]
mod raw_request;

use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::future::join_all;
use http::Response;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::check::route_error;
use crate::grpc_server::manual_block;
use crate::support::{Upstream, full, gateway, get, read, request, send, send_from};

/// A configuration with the API key `ada-key`, a cached route, and an uncached route.
const ROUTES: &str = r#"
    [[auth.key]]
    name = "ada"
    sha256 = "15b5f344504549a217d5e34c7ae9b0af03c413536b0d0c0fc48822ac8922d3c8"
    [[route]]
    name = "cached"
    path = "/cached"
    cache = true
    [[route]]
    name = "plain"
"#;

const CREDENTIALS: [&str; 3] = ["authorization", "cookie", "x-partner-token"];

/// Starts an upstream that answers its first request with `1`, its second with `2`, and so on. The
/// responses are cacheable.
async fn counting_server() -> Upstream {
    counting_server_with("max-age=600").await
}

async fn counting_server_with(cache_control: &'static str) -> Upstream {
    let next = AtomicU32::new(1);
    Upstream::start(move |_| {
        let number = full(next.fetch_add(1, Ordering::SeqCst).to_string());
        let response = Response::builder().header("cache-control", cache_control).body(number);
        async { response.unwrap() }
    })
    .await
}

#[tokio::test]
async fn only_anonymous_requests_on_a_cached_route_share_responses() {
    let server = counting_server().await;
    let gateway = gateway(ROUTES, &[server.address]).await;

    let anybody = ("accept", "*/*");
    let ada = ("x-api-key", "ada-key");
    for (method, path, (name, value), expected) in [
        ("GET", "/cached", ada, "1"),
        ("GET", "/cached", anybody, "2"),
        ("GET", "/cached", ("cache-control", "no-cache"), "2"),
        ("GET", "/cached", ada, "3"),
        ("PUT", "/cached", ada, "4"),
        ("GET", "/cached", anybody, "5"),
        ("GET", "/plain", anybody, "6"),
        ("GET", "/plain", anybody, "7"),
    ] {
        let request = request(path).method(method).header(name, value).body(full("")).unwrap();
        assert_eq!(read(send(&gateway, request).await).await.body, expected);
    }
}

#[tokio::test]
async fn requests_with_api_keys_or_cookies_for_the_upstream_bypass_the_cache() {
    let server = counting_server().await;
    let gateway = gateway("[[route]]\nname = 'all'\ncache = true", &[server.address]).await;
    let names = [
        "x-api-key",
        "cookie",
        "authorization",
        "accept",
        "x-api-key",
        "cookie",
        "x-auth-token",
        "private-token",
        "apikey",
    ];

    for (number, name) in (1..).zip(names) {
        let request = request("/").header(name, "secret").body(full("")).unwrap();
        assert_eq!(read(send(&gateway, request).await).await.body, number.to_string(), "{name}");
    }
}

#[tokio::test]
async fn credentials_that_the_route_sets_do_not_disable_caching() {
    for name in CREDENTIALS {
        let server = counting_server_with("public, max-age=600").await;
        let route = format!("[[route]]\ncache = true\nrequest_headers.{name} = 'secret'");
        let gateway = gateway(&route, &[server.address]).await;

        for _ in 0..2 {
            assert_eq!(get(&gateway, "/").await.body, "1", "{name}");
        }
    }
}

/// Of the headers that a route can set or remove, only `Authorization` makes `max-age` too little.
#[tokio::test]
async fn a_routes_authorization_needs_more_than_max_age() {
    for (header, is_cached) in [
        ("Authorization = 'secret'", false),
        ("authorization = ''", true),
        ("x-partner-token = 'secret'", true),
    ] {
        let server = counting_server().await;
        let route = format!("[[route]]\ncache = true\nrequest_headers.{header}");
        let gateway = gateway(&route, &[server.address]).await;

        for (user, number) in [("ada", "1"), ("bob", if is_cached { "1" } else { "2" })] {
            let request = request("/").header("remote-user", user).body(full("")).unwrap();
            assert_eq!(read(send(&gateway, request).await).await.body, number, "{header}");
        }
    }
}

#[tokio::test]
async fn a_clients_credentials_stay_private_beside_the_routes() {
    // The response names all credentials that have reached the server, and claims to be cacheable.
    let server = Upstream::start(|request| {
        let values = CREDENTIALS.iter().flat_map(|name| request.headers().get_all(*name));
        let mut values: Vec<_> = values.map(|value| value.to_str().unwrap()).collect();
        values.sort_unstable();
        let body = full(values.join(" "));
        let response =
            Response::builder().header("cache-control", "public, max-age=600").body(body);
        async { response.unwrap() }
    })
    .await;

    for of_route in CREDENTIALS {
        let route = format!("[[route]]\ncache = true\nrequest_headers.{of_route} = 'route'");
        let gateway = gateway(&route, &[server.address]).await;

        for of_client in CREDENTIALS {
            let path = format!("/{of_client}");
            // Ada comes before a response is stored, and Bob afterward.
            for client in ["ada", "bob"] {
                let request = request(&path).header(of_client, client).body(full("")).unwrap();
                let is_replaced = of_client == of_route;
                let expected = if is_replaced { "route" } else { &format!("{client} route") };

                assert_eq!(read(send(&gateway, request).await).await.body, expected);
                assert_eq!(get(&gateway, &path).await.body, "route", "{of_route}, {of_client}");
            }
        }
    }
}

#[test]
fn a_cached_route_cannot_limit_sharing_with_response_headers() {
    for (header, is_refused) in [
        ("vary = 'x-user'", true),
        ("Cache-Control = 'max-age=60, Private'", true),
        ("cache-control = 'no-store'", true),
        ("cache-control = 'no-cache'", true),
        ("cache-control = 'max-age=60'", false),
        ("vary = ''", false),
    ] {
        let route = format!("response_headers.{header}");
        assert_eq!(route_error(&[&route]), None);

        let error = route_error(&[&format!("{route}\ncache = true")]);
        assert_eq!(error.is_some(), is_refused, "{header}");
        assert!(error.is_none_or(|error| error.contains("cache does not see")), "{header}");
    }
}

#[tokio::test]
async fn cache_hits_count_toward_the_rate_limit() {
    let server = counting_server().await;
    let gateway = gateway("[[route]]\ncache = true\nlimit.rate = '3/h'", &[server.address]).await;

    for status in [200, 200, 200, 429] {
        assert_eq!(get(&gateway, "/").await.status, status);
    }
    assert_eq!(server.requests(), 1);
}

#[tokio::test]
async fn concurrent_requests_for_a_new_url_share_one_response() {
    let server = Upstream::start(|_| async {
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        Response::builder().header("cache-control", "max-age=600").body(full("page")).unwrap()
    });
    let server = server.await;
    let gateway = gateway("[[route]]\ncache = true", &[server.address]).await;

    let answers = join_all((0..50).map(|_| get(&gateway, "/"))).await;
    assert!(answers.iter().all(|answer| answer.body == "page"));
    // Normally, the server gets one request. But if a busy machine delays the response, the cache
    // lets a second request through after 1 s, and a third after 3 s.
    assert!(server.requests() <= 3, "{}", server.requests());
}

#[tokio::test]
async fn the_manuals_cache_example_limits_the_backlog_of_a_stalled_server() {
    const PAGES: u8 = 100;

    let example = manual_block("[[route]]\nname = \"pages\"");
    for (options, max_backlog) in [(example, 30), ("[[route]]\ncache = true", PAGES)] {
        let recovery = CancellationToken::new();
        let recovered = recovery.clone();
        let server = Upstream::start(move |_| {
            let recovered = recovered.clone();
            async move {
                recovered.cancelled().await;
                Response::builder().header("cache-control", "max-age=600").body(full("")).unwrap()
            }
        })
        .await;
        let gateway = gateway(options, &[server.address]).await;

        let mut misses = JoinSet::new();
        for page in 1..=PAGES {
            let request = request(&format!("/{page}")).body(full("")).unwrap();
            misses.spawn(send_from([127, 0, 62, page], gateway.address(), request));
        }
        for _ in max_backlog..PAGES {
            assert_eq!(misses.join_next().await.unwrap().unwrap().status(), 503);
        }
        testing::until(options, async || server.requests() == u64::from(max_backlog)).await;

        recovery.cancel();
        assert!(misses.join_all().await.iter().all(|response| response.status() == 200));

        // Concurrent requests for the same URL share one fetch, so they need only one bulkhead
        // permit, and none of them is rejected.
        let crowd = join_all((0..100).map(|_| get(&gateway, "/new"))).await;
        assert!(crowd.iter().all(|answer| answer.status == 200));
    }
}
