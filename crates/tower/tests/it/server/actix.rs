//! Tests `RateLimitLayer` as middleware for actix-web. The tests in the `search` module and in
//! `examples/frameworks` also run the layer in a real server.

use std::time::Duration;

use actix_web::middleware::Logger;
use actix_web::test::{TestRequest, call_service, init_service};
use actix_web::{App, web};
use axum::{Router, body::Body, routing::get};
use tower::ServiceExt;
use voussoir_ratelimit::{
    Answer, ConfigError, Decision, Key, ManualClock, Plan, RateLimit, RateLimiter,
    RateLimiterBuilder, RestartedLimit, StoreError, TokenBucket,
};
use voussoir_tower::{ClientSource, HeaderStyle, RateLimitLayer, Refusal, TrustedProxies};

#[tokio::test]
async fn nested_limits_give_the_same_responses_as_in_axum() {
    let styles = [HeaderStyle::Draft11, HeaderStyle::XRateLimit, HeaderStyle::None];
    let limits = || styles.into_iter().flat_map(|style| [(2, style), (3, style)]);

    for (inner, outer) in limits().flat_map(|inner| limits().map(move |outer| (inner, outer))) {
        // Put `Logger` between the two limits, to check that they work with a middleware that
        // changes the body's type.
        let actix = App::new().wrap(layer(inner)).wrap(Logger::default()).wrap(layer(outer));
        let actix = init_service(actix.route("/", web::get().to(async || "hello"))).await;
        let axum = Router::new().route("/", get("hello")).layer(layer(inner)).layer(layer(outer));

        for (forged, client) in [1, 1, 2, 1, 1, 2].into_iter().enumerate() {
            let mut to_actix = TestRequest::get();
            let mut to_axum = http::Request::get("/");
            for line in [format!("6.6.6.{forged}"), format!("203.0.113.{client}")] {
                to_actix = to_actix.append_header(("x-forwarded-for", line.as_str()));
                to_axum = to_axum.header("x-forwarded-for", line);
            }

            let got = call_service(&actix, to_actix.to_request()).await;
            let expected =
                axum.clone().oneshot(to_axum.body(Body::empty()).unwrap()).await.unwrap();

            assert_eq!(got.status(), expected.status().as_u16(), "{inner:?} in {outer:?}");
            assert_eq!(lines(got.headers()), lines(expected.headers()), "{inner:?} in {outer:?}");
            assert_eq!(got.response().extensions().get::<Refusal>(), expected.extensions().get());
        }
    }
}

#[tokio::test]
async fn an_outer_limit_adds_no_quota_to_the_503_of_an_inner_one() {
    let inner = || RateLimitLayer::by_key(FailingClosed, |_| Some("ada".into()));
    let outer = || layer((9, HeaderStyle::Draft11));
    let client = ("x-forwarded-for", "203.0.113.7");

    let actix = App::new().wrap(inner()).wrap(outer());
    let actix = init_service(actix.route("/", web::get().to(async || "hello"))).await;
    let from_actix =
        call_service(&actix, TestRequest::get().append_header(client).to_request()).await;

    let axum = Router::new().route("/", get("hello")).layer(inner()).layer(outer());
    let request = http::Request::get("/").header(client.0, client.1);
    let from_axum = axum.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();

    let expected = lines([("cache-control", "no-store"), ("retry-after", "1")]);
    assert_eq!([from_actix.status().as_u16(), from_axum.status().as_u16()], [503; 2]);
    assert_eq!([lines(from_actix.headers()), lines(from_axum.headers())], [&*expected; 2]);
}

#[tokio::test]
async fn each_client_ip_address_has_its_own_rate_limit() {
    let limits = RateLimitLayer::new(RateLimiter::new(TokenBucket::per_day(1)));
    let scope = web::scope("/api").wrap(limits).default_service(web::to(async || "hello"));
    let app = init_service(App::new().service(scope)).await;

    for (peer, status) in [("192.0.2.1:1", 200), ("192.0.2.1:2", 429), ("192.0.2.2:1", 200)] {
        let request = TestRequest::with_uri("/api/users").peer_addr(peer.parse().unwrap());
        assert_eq!(call_service(&app, request.to_request()).await.status(), status);
    }
}

#[tokio::test]
async fn the_cost_callback_sees_the_same_percent_decoded_path_as_the_router() {
    let limiter = RateLimiter::new(TokenBucket::per_day(0));
    let limits = RateLimitLayer::by_key(limiter, |_| Some("all".into()))
        .cost(|request| (request.uri.path() == "/a/in").into());
    let routes = || web::scope("/a").route("/in", web::get().to(async || "welcome"));
    let control = init_service(App::new().service(routes())).await;
    let app = init_service(App::new().service(routes().wrap(limits))).await;

    for escaped in 0..16 {
        let spell = |(index, byte): (usize, u8)| match escaped >> index & 1 {
            0 => char::from(byte).to_string(),
            _ => format!("%{byte:02x}"),
        };
        let path: String = "a/in".bytes().enumerate().map(spell).collect();

        for end in ["", "?next=/", "%3Fnext", "%23", "%FF"] {
            let request = || TestRequest::with_uri(&format!("/{path}{end}")).to_request();
            let is_routed = call_service(&control, request()).await.status() == 200;
            let status = call_service(&app, request()).await.status();
            assert_eq!(status, if is_routed { 429 } else { 404 }, "/{path}{end}");
        }
    }
}

#[tokio::test]
async fn unusual_request_targets_cannot_bypass_a_limit_on_a_path() {
    let limiter = RateLimiter::new(TokenBucket::per_day(0));
    let limits = RateLimitLayer::by_key(limiter, |_| Some("all".into()))
        .cost(|request| request.uri.path().starts_with("/login").into());
    let app = App::new().wrap(limits).default_service(web::to(async || "welcome"));
    let app = init_service(app).await;

    // Decoding replaces each invalid byte with a three-byte character, which makes this path too
    // long for a URI.
    let long = format!("/login/{}", "%FF".repeat(8_000));
    for (target, status) in [("http://%6Cogin@host/%6Cogin", 429), (long.as_str(), 400)] {
        let request = TestRequest::with_uri(target).to_request();
        assert_eq!(call_service(&app, request).await.status(), status, "{target:.30}");
    }
}

/// A shared limiter whose store is down.
struct FailingClosed;

impl RateLimit for FailingClosed {
    fn check_n(&self, _: &Key<'_>, n: u32) -> Answer<(Decision, Plan)> {
        let wait = Duration::from_secs(1);
        let refusal = Decision::deny(5, n, 0, wait, wait).into_unavailable();
        Answer::Now((refusal, Plan::new("shared", TokenBucket::per_day(5))))
    }

    fn peek_n(&self, _: &Key<'_>, _: u32) -> Answer<(Decision, Plan)> {
        unreachable!()
    }

    fn take(&self, _: &Key<'_>, _: u32, _: bool) -> Answer<Decision> {
        unreachable!()
    }

    fn refund(&self, _: &Key<'_>, _: u32) -> Answer<Result<(), StoreError>> {
        unreachable!()
    }

    fn force_consume(&self, _: &Key<'_>, _: u32) -> Answer<Result<(), StoreError>> {
        unreachable!()
    }

    fn remove(&self, _: &Key<'_>) -> Answer<Result<bool, StoreError>> {
        unreachable!()
    }

    fn reconfigure(&self, _: RateLimiterBuilder) -> Result<Vec<RestartedLimit>, ConfigError> {
        unreachable!()
    }
}

fn layer((requests, style): (u32, HeaderStyle)) -> RateLimitLayer {
    let limiter =
        RateLimiter::builder(TokenBucket::per_minute(requests)).clock(&ManualClock::new());
    let clients = ClientSource::new(TrustedProxies::Hops(1));
    RateLimitLayer::new(limiter.build().unwrap()).clients(clients).headers(style)
}

/// Returns the headers as sorted lines, without the `content-*` headers.
fn lines(headers: impl IntoIterator<Item: std::fmt::Debug>) -> Vec<String> {
    let mut lines: Vec<_> = headers.into_iter().map(|header| format!("{header:?}")).collect();
    lines.retain(|line| !line.contains("content-"));
    lines.sort();
    lines
}
