//! Tests `CacheLayer` in a chain with nginx and Varnish, over sockets and in real time.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use parking_lot::Mutex;
use tokio::time::sleep;
use voussoir_tower::CacheLayer;

use super::origin::{FullResponse, parse, read, reply};
use crate::proxy::Proxy;
use crate::support::serve;

/// Starts `nginx` or `varnishd` as a cache in front of `upstream`.
pub(super) async fn start_cache(program: &str, upstream: SocketAddr) -> Option<Proxy> {
    if program == "varnishd" {
        // Configure Varnish as http-cache-tests does: it assumes no default lifetime, and keeps
        // expired responses for revalidation.
        let times = "-p default_ttl=0 -p default_grace=0 -p default_keep=3600";
        return Proxy::varnish(&format!("-b {upstream} {times}")).await;
    }

    let config = |address| {
        format!(
            "proxy_cache_path pages keys_zone=pages:1m;
             server {{
                 listen {address};
                 location / {{
                     proxy_pass http://{upstream}; proxy_set_header Host $host;
                     proxy_pass_header Date;
                     proxy_cache pages; proxy_cache_revalidate on;
                 }}
             }}"
        )
    };
    Proxy::nginx(config).await
}

pub(super) async fn forward(to: SocketAddr, mut request: Request) -> http::Response<Body> {
    *request.uri_mut() = format!("http://{to}{}", request.uri()).parse().unwrap();
    let client = Client::builder(TokioExecutor::new()).build_http();
    client.request(request).await.map_or_else(|_| reply(502, "", ""), |it| it.map(Body::new))
}

async fn get(from: SocketAddr, path: &str, headers: &str) -> FullResponse {
    let mut request = Request::get(path).body(Body::empty()).unwrap();
    *request.headers_mut() = parse(&format!("host: shop.example | {headers}"));
    read(forward(from, request).await.map(Into::into)).await
}

/// Returns a server that answers each request with the number of requests so far for the same path.
fn origin() -> Router {
    let seen = Arc::new(Mutex::new(Vec::new()));
    Router::new().fallback(move |request: Request| async move {
        let path = request.uri().path();
        seen.lock().push(path.to_owned());
        let number = seen.lock().iter().filter(|seen| *seen == path).count();
        let headers = match path {
            "/private" => "cache-control: private, max-age=600",
            "/cookie" => "cache-control: max-age=600 | set-cookie: a=b",
            "/short" => "cache-control: max-age=4",
            _ => {
                "cache-control: max-age=600 | vary: accept-language | etag: \"a\" | \
                 link: </a> | link: </b>"
            }
        };
        reply(200, headers, number.to_string())
    })
}

async fn check_chain(front: &str, behind: &str) {
    let Some(back) = start_cache(behind, serve(origin()).await).await else { return };
    let upstream = back.address;
    let passed = Arc::new(Mutex::new(0));
    let count = Arc::clone(&passed);
    let app = Router::new().fallback(move |request| {
        *count.lock() += 1;
        forward(upstream, request)
    });
    let ours = serve(app.layer(CacheLayer::new(1 << 20))).await;
    let Some(front) = start_cache(front, ours).await else { return };

    for address in [ours, front.address, front.address, ours] {
        for (language, body) in [("de", "1"), ("en", "2")] {
            let headers = format!("accept-language: {language} | cache-control: no-cache");
            let page = get(address, "/page", &headers).await;
            assert_eq!((&*page.body, page.headers.get_all("link").iter().count()), (body, 2));
            let known = get(address, "/page", &format!("{headers} | if-none-match: \"a\"")).await;
            assert_eq!(known.status, 304);
        }
    }
    assert_eq!(*passed.lock(), 2);
    for (path, body) in [("/private", "1"), ("/private", "2"), ("/cookie", "1"), ("/cookie", "2")] {
        assert_eq!(get(front.address, path, "").await.body, body, "{path}");
    }

    // Check that the caches do not add up their lifetimes. The response is fresh for four seconds,
    // and spends three of them in the cache behind ours. Varnish reports that time in `Age`, while
    // nginx only passes on the old `Date`. As a front cache, nginx would ignore our `Age`, so read
    // through the front cache only if it is Varnish.
    let reader = if behind == "nginx" { front.address } else { ours };
    assert_eq!(get(back.address, "/short", "").await.body, "1");
    let created = Instant::now();
    sleep(Duration::from_secs(3)).await;
    get(ours, "/short", "").await;
    get(reader, "/short", "").await;
    sleep(Duration::from_secs(6).saturating_sub(created.elapsed())).await;
    assert_ne!(
        get(reader, "/short", "").await.body,
        "1",
        "the caches have added up their lifetimes"
    );
}

#[tokio::test]
async fn the_cache_works_with_nginx_in_front_and_varnish_behind() {
    check_chain("nginx", "varnishd").await;
}

#[tokio::test]
async fn the_cache_works_with_varnish_in_front_and_nginx_behind() {
    check_chain("varnishd", "nginx").await;
}
