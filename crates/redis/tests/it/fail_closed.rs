//! What the clients of a `RateLimitLayer` see while Redis is down.

use std::convert::Infallible;

use http::{Request, Response, Version};
use tower::{Layer, ServiceExt, service_fn};
use voussoir_ratelimit::{RateLimit, RateLimiter, TokenBucket};
use voussoir_redis::{Redis, WhenDown};
use voussoir_tower::{HeaderStyle, RateLimitLayer, Refusal, RefusalReason, RequestHead};

use crate::server::Server;
use crate::{connect, options};

async fn dead_redis() -> Option<Redis> {
    let server = Server::start(&[])?;
    Some(connect(&server).await)
}

fn layer(limiter: impl RateLimit) -> RateLimitLayer {
    RateLimitLayer::by_key(limiter, |_| Some("ada".into()))
}

async fn hello(_: Request<()>) -> Result<Response<()>, Infallible> {
    Ok(Response::new(()))
}

async fn send(layer: &RateLimitLayer, request: Request<()>) -> Response<()> {
    layer.layer(service_fn(hello)).oneshot(request).await.unwrap()
}

#[tokio::test]
async fn a_limiter_that_fails_closed_gives_503_without_quota_headers() {
    let Some(redis) = dead_redis().await else { return };
    let limiter = options("100/min").build(&redis).unwrap();
    let expected = [("cache-control", "no-store"), ("retry-after", "1")];

    for style in [HeaderStyle::Draft11, HeaderStyle::Draft06, HeaderStyle::XRateLimit] {
        let layer = layer(limiter.clone()).headers(style);
        let verdict = layer.check(RequestHead::new("GET", "/")).await;
        let mut headers: Vec<_> = verdict.headers().collect();
        headers.sort_unstable();
        assert_eq!((verdict.status(), &headers[..]), (503, &expected[..]));

        let response = send(&layer, Request::new(())).await;
        assert_eq!(response.status(), 503);
        assert_eq!(response.headers(), &verdict.into_header_map());
        let reason = response.extensions().get().map(Refusal::reason);
        assert_eq!(reason, Some(RefusalReason::LimiterUnavailable));
    }

    assert!(limiter.reserve("ada", 1).await.unwrap_err().decision().is_unavailable());
}

#[tokio::test]
async fn a_limiter_that_fails_closed_gives_grpc_calls_unavailable() {
    let Some(redis) = dead_redis().await else { return };
    let layer = layer(options("100/min").build(&redis).unwrap()).grpc();

    let call = Request::post("/").version(Version::HTTP_2);
    let call = call.header("content-type", "application/grpc").body(()).unwrap();
    let response = send(&layer, call).await;
    assert_eq!(response.headers()["grpc-status"], "14");
    assert!(!response.headers().contains_key("ratelimit"));
}

#[tokio::test]
async fn a_free_request_passes_a_closed_limiter_and_shows_only_known_quotas() {
    let Some(redis) = dead_redis().await else { return };
    let outer = layer(options("100/min").build(&redis).unwrap()).cost(|_| 0);
    let response = send(&outer, Request::new(())).await;
    assert_eq!((response.status().as_u16(), response.headers().len()), (200, 0));

    let inner = layer(RateLimiter::new(TokenBucket::per_day(5))).headers(HeaderStyle::XRateLimit);
    let both = outer.layer(inner.layer(service_fn(hello)));
    let response = both.oneshot(Request::new(())).await.unwrap();
    assert_eq!(response.headers()["x-ratelimit-remaining"], "4");
}

#[tokio::test]
async fn a_client_over_its_local_fallback_gets_429() {
    let Some(redis) = dead_redis().await else { return };
    let limiter = options("1/day").when_down(WhenDown::default()).build(&redis).unwrap();
    let layer = layer(limiter.clone());

    for status in [200, 429] {
        let response = send(&layer, Request::new(())).await;
        assert_eq!(response.status(), status);
        assert!(response.headers().contains_key("ratelimit"));
    }

    let denial = limiter.reserve("ada", 1).await.unwrap_err().decision();
    assert!(denial.is_fallback() && !denial.is_unavailable());
}
