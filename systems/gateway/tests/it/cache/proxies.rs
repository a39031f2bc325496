//! Tests the gateway's cache in a chain with nginx and Varnish, over sockets and in real time.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use http::Response;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::proxy::Proxy;
use crate::support::{Answer, Upstream, full, gateway, read, request, send_from};

pub(super) const CACHED: &str = "[health]\ntype = 'off'\n[[route]]\ncache = true";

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

async fn get(from: SocketAddr, path: &str, headers: &[(&str, &str)]) -> Answer {
    let request = headers.iter().fold(request(path), |it, &(name, value)| it.header(name, value));
    read(send_from([127, 0, 0, 1], from, request.body(full("")).unwrap()).await).await
}

/// Returns a server that answers each request with the number of requests so far for the same path.
async fn origin() -> Upstream {
    let seen = Mutex::new(Vec::new());
    Upstream::start(move |request| {
        let path = request.uri().path();
        seen.lock().push(path.to_owned());
        let number = seen.lock().iter().filter(|seen| *seen == path).count();

        let with_control = |value| Response::builder().header("cache-control", value);
        let response = match path {
            "/private" => with_control("private, max-age=600"),
            "/cookie" => with_control("max-age=600").header("set-cookie", "a=b"),
            "/short" => with_control("max-age=4"),
            _ => with_control("max-age=600")
                .header("vary", "accept-language")
                .header("etag", "\"a\"")
                .header("link", "</a>")
                .header("link", "</b>"),
        };
        async move { response.body(full(number.to_string())).unwrap() }
    })
    .await
}

async fn check_chain(front: &str, behind: &str) {
    let origin = origin().await;
    let Some(back) = start_cache(behind, origin.address).await else { return };
    let upstream = back.address;
    let counter = Upstream::start(move |request| async move {
        let response = send_from([127, 0, 0, 1], upstream, request.map(BodyExt::boxed)).await;
        response.map(BodyExt::boxed)
    })
    .await;
    let gateway = gateway(CACHED, &[counter.address]).await;
    let ours = gateway.address();
    let Some(front) = start_cache(front, ours).await else { return };

    for address in [ours, front.address, front.address, ours] {
        for (language, body) in [("de", "1"), ("en", "2")] {
            let mut headers = vec![("accept-language", language), ("cache-control", "no-cache")];
            let page = get(address, "/page", &headers).await;
            assert_eq!((&*page.body, page.headers.get_all("link").iter().count()), (body, 2));
            headers.push(("if-none-match", "\"a\""));
            let known = get(address, "/page", &headers).await;
            assert_eq!(known.status, 304);
        }
    }
    assert_eq!(counter.requests(), 2);
    for (path, body) in [("/private", "1"), ("/private", "2"), ("/cookie", "1"), ("/cookie", "2")] {
        assert_eq!(get(front.address, path, &[]).await.body, body, "{path}");
    }

    // Check that the caches do not add up their lifetimes. The response is fresh for four seconds,
    // and spends three of them in the cache behind ours. Varnish reports that time in `Age`, while
    // nginx only passes on the old `Date`. As a front cache, nginx would ignore our `Age`, so read
    // through the front cache only if it is Varnish.
    let reader = if behind == "nginx" { front.address } else { ours };
    assert_eq!(get(back.address, "/short", &[]).await.body, "1");
    let created = Instant::now();
    sleep(Duration::from_secs(3)).await;
    get(ours, "/short", &[]).await;
    get(reader, "/short", &[]).await;
    sleep(Duration::from_secs(6).saturating_sub(created.elapsed())).await;
    assert_ne!(
        get(reader, "/short", &[]).await.body,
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
