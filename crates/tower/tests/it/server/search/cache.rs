//! Checks that each client gets the same response with `CacheLayer` as without it, whatever other
//! clients have sent.

use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::sync::mpsc;

use axum::extract::{OriginalUri, Request};
use axum::response::{IntoResponse, Response};
use axum::{Router, ServiceExt};
use fastrand::Rng;
use http::header::{AGE, CACHE_CONTROL, CONNECTION, DATE, VARY};
use http::{HeaderMap, Method, StatusCode};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tower::util::MapResponse;
use voussoir_tower::CacheLayer;

use super::raw_request::{RawRequest, Version};
use crate::support::{one_of, seeds};

const SEEDS: usize = 150;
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
async fn echo(OriginalUri(original): OriginalUri, mut request: Request) -> impl IntoResponse {
    // Like a proxy, remove the headers that `Connection` names.
    let named: Vec<_> = request.headers().get_all(CONNECTION).iter().cloned().collect();
    for name in named {
        request.headers_mut().remove(name.to_str().unwrap());
    }

    let method = if request.method() == Method::HEAD { &Method::GET } else { request.method() };
    let mut seen = method.to_string();
    for uri in [&original, request.uri()] {
        let parts = (uri.scheme_str(), uri.authority(), uri.path(), uri.query());
        write!(seen, " {parts:?}").unwrap();
    }
    for name in ["host"].into_iter().chain(HEADERS.map(|(name, _)| name)) {
        let lines: Vec<_> = request.headers().get_all(name).iter().collect();
        write!(seen, " {name}: {lines:?}").unwrap();
    }

    // Keep the response small by truncating the text. The hash still changes if the truncated part
    // does. It also goes into a header, because the response to a `HEAD` has no body.
    let mut hasher = DefaultHasher::new();
    seen.hash(&mut hasher);
    let hash = format!("{:x}", hasher.finish());
    let body = format!("{seen:.400} {hash}");
    ([(CACHE_CONTROL, "max-age=3600"), (VARY, "accept-language")], [("x-hash", hash)], body)
}

type Head = (StatusCode, HeaderMap);

struct Site {
    address: SocketAddr,
    /// The server reports the head of each response, because `RawRequest` cannot decode the
    /// compressed headers of HTTP/2.
    heads: mpsc::Receiver<Head>,
}

impl Site {
    /// Returns the head and the body of the response. There is no head if the HTTP server rejects
    /// the request itself.
    async fn answer(&self, request: &RawRequest) -> (Option<Head>, String) {
        let body = request.send(self.address).await;
        (self.heads.try_recv().ok(), body)
    }
}

/// Serves a site whose nested router shares `cache` with the other routes.
async fn serve(cache: Option<&CacheLayer>, tasks: &mut JoinSet<()>) -> Site {
    let mut pages = Router::new().fallback(echo);
    if let Some(cache) = cache {
        pages = pages.layer(cache.clone());
    }
    let app: Router = pages.clone().nest_service("/api", pages);

    let (report, heads) = mpsc::channel();
    let app = MapResponse::new(app, move |response: Response| {
        // Leave out the headers that a cache is meant to add.
        let mut headers = response.headers().clone();
        headers.remove(AGE);
        headers.remove(DATE);
        report.send((response.status(), headers)).unwrap();
        response
    });
    let app = ServiceExt::<Request>::into_make_service(app);

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tasks.spawn(async move { axum::serve(listener, app).await.unwrap() });
    Site { address, heads }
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
        _ => request = visitor.disguised(random),
    }
    request
}

#[tokio::test]
async fn randomly_generated_attacker_requests_do_not_poison_the_response_cache() {
    let mut control_server = JoinSet::new();
    let without_cache = serve(None, &mut control_server).await;

    for seed in seeds(SEEDS) {
        let mut random = Rng::with_seed(seed);
        let cache = CacheLayer::new(16 << 20);
        let mut server = JoinSet::new();
        let with_cache = serve(Some(&cache), &mut server).await;

        // Send the attackers' requests first, so that the cache stores their responses. Check the
        // attackers' responses as well as the visitor's, because any client that gets someone
        // else's response reveals the same bug.
        let visitor = visitor(&mut random);
        let mut requests: Vec<_> =
            (0..ATTACKERS).map(|_| attacker(&visitor, &mut random)).collect();
        requests.extend([visitor.clone(), visitor.clone()]);

        // Now that the visitor's page is stored, the cache can use it to answer a `HEAD`.
        for mut request in [visitor.clone(), attacker(&visitor, &mut random)] {
            request.method = "HEAD";
            requests.push(request);
        }

        for (index, request) in requests.iter().enumerate() {
            let expected = without_cache.answer(request).await;
            let response = with_cache.answer(request).await;
            assert_eq!(response, expected, "seed {seed}: {:#?}", &requests[..=index]);
        }
        assert!(cache.stats().hits >= 2, "seed {seed}: a later request of the visitor was no hit");
    }
}
