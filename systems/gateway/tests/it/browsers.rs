//! CORS, compression, and error pages.

use http::Response;

use crate::fairness::{http2, target};
use crate::observe::why;
use crate::support::{KEY, Upstream, ask, full, gateway, read};

const SHOP: (&str, &str) = ("origin", "https://shop.test");
const GZIP: (&str, &str) = ("accept-encoding", "gzip");

/// Starts an upstream that responds with a 5,000-byte body, uses the request's path as the content
/// type, and allows all origins.
async fn files() -> Upstream {
    Upstream::start(async |request| {
        let response = Response::builder()
            .header("content-type", &request.uri().path()[1..])
            .header("cache-control", "max-age=600")
            .header("access-control-allow-origin", "*")
            .header("etag", "\"1\"");
        response.body(full("hello".repeat(1000))).unwrap()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn chromium_calls_a_protected_route_only_from_an_allowed_site() {
    let server = files().await;
    let site = files().await;
    let stranger = files().await;
    let [site, stranger] = [&site, &stranger].map(|it| format!("http://{}", it.address));
    let route = "[[route]]\nmethods = ['PUT']\nauth = true\ncompress = true";
    let options = format!("{KEY}{route}\ncors.origins = ['{site}']");
    let gateway = gateway(&options, &[server.address]).await;

    testing::client("cors.mjs", &[&format!("http://{}", gateway.address()), &site, &stranger]);
    assert!(server.requests() <= 1, "only the allowed call reaches the upstream");
}

#[tokio::test]
async fn errors_are_html_only_if_the_client_prefers_html() {
    let server = files().await;
    let options = format!("{KEY}[[route]]\nauth = true");
    let gateway = gateway(&options, &[server.address]).await;

    for (accept, expected) in [
        ("text/html,application/xhtml+xml,*/*;q=0.8", "text/html; charset=utf-8"),
        ("application/json, text/html", "application/problem+json"),
        ("*/*", "application/problem+json"),
    ] {
        let answer = ask(&gateway, "GET /", &[("accept", accept)]).await;
        assert_eq!(answer.status, 401);
        assert_eq!(answer.header("content-type"), Some(expected));
        assert!(answer.header("www-authenticate").is_some());
    }
}

#[tokio::test]
async fn only_cors_preflights_skip_authentication_and_only_if_the_route_opts_in() {
    for (option, status, forwarded) in
        [("cors.origins = ['*']", 200, 0), ("forward_preflight = true", 200, 1), ("", 401, 0)]
    {
        let server = files().await;
        let options = format!("{KEY}[[route]]\nauth = true\n{option}");
        let gateway = gateway(&options, &[server.address]).await;

        let preflight = [SHOP, ("access-control-request-method", "PUT")];
        let answer = ask(&gateway, "OPTIONS /", &preflight).await;
        assert_eq!(answer.status, status, "{option}");
        assert!(answer.header("x-request-id").is_some());
        assert_eq!(ask(&gateway, "GET /", &preflight).await.status, 401, "{option}");
        assert_eq!(ask(&gateway, "OPTIONS /", &[SHOP]).await.status, 401, "{option}");
        assert_eq!(server.requests(), forwarded, "{option}");
    }
}

#[tokio::test]
async fn cors_and_compression_apply_per_client_to_cached_responses() {
    let server = files().await;
    let options = "[[route]]\ncache = true\ncompress = true\ncors.origins = ['https://shop.test']";
    let gateway = gateway(options, &[server.address]).await;

    let names = ["access-control-allow-origin", "content-encoding", "etag"];
    let first = ask(&gateway, "GET /text/html", &[SHOP, GZIP]).await;
    assert_eq!(names.map(|it| first.header(it)), [Some(SHOP.1), Some("gzip"), Some("W/\"1\"")]);
    assert!(first.body.len() < 1000);

    let second = ask(&gateway, "GET /text/html", &[("origin", "https://evil.test")]).await;
    assert_eq!(names.map(|it| second.header(it)), [None, None, Some("\"1\"")]);
    assert_eq!((second.body.len(), server.requests()), (5000, 1));

    for (answer, cached) in [(first, false), (second, true)] {
        assert_eq!(why(&gateway, answer.header("x-request-id").unwrap()).await["cached"], cached);
    }

    let same = ask(&gateway, "GET /text/html", &[GZIP, ("if-none-match", "W/\"1\"")]).await;
    assert_eq!((same.status.as_u16(), same.header("vary")), (304, Some("accept-encoding")));

    for line in ["GET /text/event-stream", "GET /video/mp4"] {
        assert_eq!(ask(&gateway, line, &[GZIP]).await.body.len(), 5000, "{line}");
    }
}

#[tokio::test]
async fn rejections_are_not_cacheable_even_if_the_route_sets_cache_control() {
    let server = files().await;
    let route = "[[route]]\nlimit.rate = '1/h'\nresponse_headers.cache-control = 'max-age=9'";
    let gateway = gateway(route, &[server.address]).await;
    for expected in ["max-age=9", "no-store"] {
        assert_eq!(ask(&gateway, "GET /", &[]).await.header("cache-control"), Some(expected));
    }
}

#[tokio::test]
async fn an_error_response_to_a_head_request_has_no_body_over_http2() {
    let gateway = gateway("[[route]]\npath = '/other'", &[files().await.address]).await;
    let mut client = http2(gateway.address()).await;
    let mut request = target("/");

    *request.method_mut() = http::Method::HEAD;
    let answer = read(client.send_request(request).await.unwrap()).await;
    assert_eq!((answer.status.as_u16(), &*answer.body), (404, ""));
}
