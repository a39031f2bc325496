//! Checks that each client gets the same response with the cache as without it, whatever other
//! clients have sent.

use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};

use fastrand::Rng;
use gateway::Gateway;
use http::header::{CACHE_CONTROL, CONNECTION, VARY};
use http::{Request, Response};
use hyper::body::Incoming;

use super::raw_request::{RawRequest, Version};
use crate::support::{Body, Upstream, full, gateway, one_of};

/// The clients count as proxies, so that their forwarding headers reach the cache.
const OPTIONS: &str = "
    [client]
    trusted_proxies = ['127.0.0.1/32']
    [health]
    type = 'off'
    [[route]]
    name = 'control'
    headers.x-cache = 'off'
    [[route]]
    cache = true
";

const ATTACKERS: usize = 8;

/// The headers, apart from `Host`, that the service echoes, each with three values to try.
const HEADERS: [(&str, [&str; 3]); 4] = [
    ("x-forwarded-host", ["shop.example", "SHOP.example", ""]),
    ("x-forwarded-proto", ["http", "https", "HTTP"]),
    ("forwarded", ["host=shop.example", "host=SHOP.example", "proto=https"]),
    ("accept-language", ["en", "EN", ""]),
];

/// Answers with the parts of the request that a service typically uses to choose the site and the
/// page.
async fn echo(mut request: Request<Incoming>) -> Response<Body> {
    // Like a proxy, remove the headers that `Connection` names.
    let named: Vec<_> = request.headers().get_all(CONNECTION).iter().cloned().collect();
    for name in named {
        request.headers_mut().remove(name.to_str().unwrap());
    }

    let mut seen = format!("{} {}", request.method(), request.uri());
    for name in ["host"].into_iter().chain(HEADERS.map(|(name, _)| name)) {
        let lines: Vec<_> = request.headers().get_all(name).iter().collect();
        write!(seen, " {name}: {lines:?}").unwrap();
    }

    // Keep the response small by truncating the text. The hash still changes if the truncated part
    // does.
    let mut hasher = DefaultHasher::new();
    seen.hash(&mut hasher);
    let body = full(format!("echo {seen:.400} {:x}", hasher.finish()));
    let response = Response::builder().header(CACHE_CONTROL, "max-age=3600");
    response.header(VARY, "accept-language").body(body).unwrap()
}

/// Returns the body of the response if it comes from `echo`. `cache` is `on` or `off`.
async fn answer(gateway: &Gateway, request: &RawRequest, cache: &str) -> Option<String> {
    let mut request = request.clone();
    request.headers.push(("x-cache", cache.to_owned()));
    let body = request.send(gateway.address()).await;
    body.starts_with("echo").then_some(body)
}

fn add_header(request: &mut RawRequest, random: &mut Rng) {
    let (name, values) = one_of(random, HEADERS);
    request.headers.push((name, one_of(random, values).to_owned()));
}

fn visitor(random: &mut Rng) -> RawRequest {
    let version = one_of(random, [Version::Http11, Version::Http2]);
    let host = one_of(random, ["shop.example", "shop.example:8080"]);
    let long = format!("/find?q={}", "a".repeat(9_000));
    let paths = ["/", "/prices", "/api", "/api/prices", "/caf%C3%A9", "/find?q=a", &long];
    let path = one_of(random, paths);

    let mut request = RawRequest::honest(version, host, path);
    if random.u8(..3) == 0 {
        add_header(&mut request, random);
    }
    request
}

fn attacker(visitor: &RawRequest, random: &mut Rng) -> RawRequest {
    let mut request = visitor.clone();
    match random.u8(..12) {
        0 => add_header(&mut request, random),
        1 => request.headers.clear(),
        2 => request.method = one_of(random, ["HEAD", "POST", "OPTIONS", "get"]),
        3 => {
            let name = visitor.headers.first().map_or("host", |(name, _)| name);
            request.headers.push(("connection", name.to_owned()));
        }
        // This target has an empty path, which is not the same as `/`.
        4 => request = RawRequest::honest(Version::Http11, "shop.example", "http://shop.example#"),
        _ => request = visitor.disguised(random),
    }
    request
}

#[tokio::test]
async fn randomly_generated_attacker_requests_do_not_poison_the_response_cache() {
    let server = Upstream::start(echo).await;

    for seed in (testing::seed()..).take(test_support::size(150, 2_000)) {
        let mut random = Rng::with_seed(seed);
        let gateway = gateway(OPTIONS, &[server.address]).await;

        // Send the attackers' requests first, so that the cache stores their responses. Check the
        // attackers' responses as well as the visitor's, because any client that gets someone
        // else's response reveals the same bug.
        let visitor = visitor(&mut random);
        let mut requests: Vec<_> =
            (0..ATTACKERS).map(|_| attacker(&visitor, &mut random)).collect();
        requests.push(visitor.clone());

        for (index, request) in requests.iter().enumerate() {
            let expected = answer(&gateway, request, "off").await;
            let response = answer(&gateway, request, "on").await;
            assert_eq!(response, expected, "seed {seed}: {:#?}", &requests[..=index]);
        }

        let before = server.requests();
        assert!(answer(&gateway, &visitor, "on").await.is_some(), "seed {seed}");
        assert_eq!(server.requests(), before, "seed {seed}: the visitor's request was no hit");
        gateway.stop().await;
    }
}
