//! Checks that a rate-limited handler never runs more often than its limit allows, however a client
//! writes its request, and that other routes are not limited.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use actix_web::middleware::{Condition, NormalizePath};
use actix_web::{App, HttpServer, web};
use axum::Router;
use axum::extract::MatchedPath;
use axum::routing::any;
use fastrand::Rng;
use http::request::Parts;
use voussoir_ratelimit::{RateLimiter, TokenBucket};
use voussoir_tower::RateLimitLayer;

use super::raw_request::{RawRequest, Version};
use crate::support::{one_of, seeds, serve};

const SEEDS: usize = 60;
const ATTACKERS: usize = 12;
const LIMIT: u32 = 2;

/// A path for each limited route. The routes share one limit.
const LIMITED_PATHS: [&str; 4] = ["/login", "/reset/ada", "/api/login", "/caf%C3%A9"];
const OPEN_PATH: &str = "/open/page";
const OPEN_BODY: &str = "open";

/// How a service applies its limit to some routes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Setup {
    /// No limit, as a control.
    Unlimited,
    /// One layer for all requests, whose `cost` function looks at the path.
    ByPath,
    /// One layer for all requests, whose `cost` function looks at axum's `MatchedPath`.
    ByMatchedPath,
    /// A layer on each limited route.
    OnRoutes,
}

/// A counter of how often the limited handlers have run.
#[derive(Clone, Default)]
struct Runs(Arc<AtomicU32>);

impl Runs {
    fn handler(&self) -> impl Fn() -> std::future::Ready<&'static str> + Clone + use<> {
        let runs = self.clone();
        move || {
            runs.0.fetch_add(1, Relaxed);
            std::future::ready("limited")
        }
    }

    fn take(&self) -> u32 {
        self.0.swap(0, Relaxed)
    }
}

fn is_limited(path: &str) -> bool {
    LIMITED_PATHS.contains(&path) || path.starts_with("/reset/")
}

/// Returns two layers: one to wrap the whole service, and one to wrap each limited route. The limit
/// is per `x-account` header, so that each random test case can use a new account whose limit is
/// still unused.
fn layers(setup: Setup) -> (RateLimitLayer, RateLimitLayer) {
    let limiter = RateLimiter::new(TokenBucket::per_day(LIMIT));
    let layer = RateLimitLayer::by_key(limiter, |request| {
        Some(request.headers.get("x-account")?.to_str().ok()?.into())
    });

    let for_all = layer.clone().cost(move |request: &Parts| {
        let route = request.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str);
        match setup {
            Setup::ByPath => is_limited(request.uri.path()).into(),
            Setup::ByMatchedPath => is_limited(route).into(),
            Setup::Unlimited | Setup::OnRoutes => 0,
        }
    });
    (for_all, layer.cost(move |_| (setup == Setup::OnRoutes).into()))
}

async fn serve_with_axum(setup: Setup, runs: &Runs) -> SocketAddr {
    let (for_all, for_route) = layers(setup);
    let limited = any(runs.handler()).layer(for_route);
    let app = Router::new()
        .route("/login", limited.clone())
        .route("/reset/{name}", limited.clone())
        .route("/caf%C3%A9", limited.clone())
        .nest("/api", Router::new().route("/login", limited))
        .route("/open/{name}", any(OPEN_BODY));

    serve(if setup == Setup::Unlimited { app } else { app.layer(for_all) }).await
}

fn serve_with_actix(setup: Setup, normalizes: bool, runs: &Runs) -> SocketAddr {
    let (for_all, for_route) = layers(setup);
    let runs = runs.clone();
    let app = move || {
        let limited = |path| web::resource(path).to(runs.handler()).wrap(for_route.clone());
        App::new()
            .service(limited("/login"))
            .service(limited("/reset/{name}"))
            .service(limited("/café"))
            .service(web::scope("/api").service(limited("/login")))
            .service(web::resource("/open/{name}").to(async || OPEN_BODY))
            .wrap(Condition::new(setup != Setup::Unlimited, for_all.clone()))
            // Register `NormalizePath` last, so that it sees requests first, as the documentation
            // of `RateLimitLayer` advises.
            .wrap(Condition::new(normalizes, NormalizePath::trim()))
    };

    let server = HttpServer::new(app).workers(1).disable_signals().bind("127.0.0.1:0").unwrap();
    let address = server.addrs()[0];
    tokio::spawn(server.run());
    address
}

/// Sends the same requests to an unlimited control server and to each of the limited servers.
async fn search(
    versions: &[Version],
    control: SocketAddr,
    servers: &[(Setup, SocketAddr)],
    runs: &Runs,
) {
    let mut attacks = 0;
    let mut attacks_that_reach_a_handler = 0;

    for seed in seeds(SEEDS) {
        let mut random = Rng::with_seed(seed);
        let honest = |path, random: &mut Rng| {
            let version = *random.choice(versions).unwrap();
            let mut request = RawRequest::honest(version, "shop.example", path);
            request.headers.push(("x-account", seed.to_string()));
            request
        };

        // Use up the limit first, so that any further run of a handler is a violation.
        let first = honest(one_of(&mut random, LIMITED_PATHS), &mut random);
        for (setup, server) in servers {
            for _ in 0..=LIMIT {
                first.send(*server).await;
            }
            assert_eq!(runs.take(), LIMIT, "seed {seed}, {setup:?}: {first:?}");
        }

        for _ in 0..ATTACKERS {
            let path =
                if random.u8(..5) == 0 { OPEN_PATH } else { one_of(&mut random, LIMITED_PATHS) };
            let mut request = honest(path, &mut random).disguised(&mut random);
            request.method = one_of(&mut random, ["GET", "GET", "POST", "HEAD"]);

            let is_open = request.send(control).await == OPEN_BODY;
            attacks += 1;
            attacks_that_reach_a_handler += runs.take();

            for (setup, server) in servers {
                let body = request.send(*server).await;
                assert_eq!(runs.take(), 0, "seed {seed}, {setup:?}: {request:?}");

                // Requests for the unlimited route must get through. Long requests are exempt,
                // because the layer may refuse a request if decoding makes its target too long for
                // a URI.
                if is_open && !request.is_long() {
                    assert_eq!(body, OPEN_BODY, "seed {seed}, {setup:?}: {request:?}");
                }
            }
        }
    }

    assert!(
        attacks_that_reach_a_handler > attacks / 5,
        "{attacks_that_reach_a_handler} of {attacks}"
    );
}

#[tokio::test]
async fn no_request_evades_the_limit_of_its_route_in_axum() {
    let runs = Runs::default();
    let control = serve_with_axum(Setup::Unlimited, &runs).await;
    let mut servers = Vec::new();
    for setup in [Setup::ByPath, Setup::ByMatchedPath, Setup::OnRoutes] {
        servers.push((setup, serve_with_axum(setup, &runs).await));
    }

    search(&[Version::Http11, Version::Http2], control, &servers, &runs).await;
}

#[tokio::test]
async fn no_request_evades_the_limit_of_its_route_in_actix_web() {
    for normalizes in [false, true] {
        let runs = Runs::default();
        let control = serve_with_actix(Setup::Unlimited, normalizes, &runs);
        let servers = [Setup::ByPath, Setup::OnRoutes]
            .map(|setup| (setup, serve_with_actix(setup, normalizes, &runs)));

        // Test only HTTP/1.1, because we build actix-web without HTTP/2.
        search(&[Version::Http11], control, &servers, &runs).await;
    }
}
