//! The rows about `governor` and `tower_governor` in `docs/COMING_FROM.md`.

use std::time::Duration;

use axum::body::Body;
use http::{Request, Response};
use tower::util::MapResponseLayer;
use voussoir_ratelimit::{ManualClock, RateLimiter, TokenBucket};
use voussoir_tower::{ClientSource, HeaderStyle, RateLimitLayer, Refusal, TrustedProxies};

use crate::support::{header, send};

const INTERVAL: Duration = Duration::from_secs(2);

#[tokio::test]
async fn the_rows_of_governor() {
    let clock = ManualClock::new();
    let limiter = RateLimiter::builder(TokenBucket::new(1, INTERVAL))
        .clock(&clock)
        .max_keys(9)
        .build()
        .unwrap();
    assert_eq!(limiter.check("all").remaining(), 0);
    assert_eq!(limiter.check_n("all", 1).retry_after(), Some(INTERVAL));
    assert!(limiter.check(&7).is_allowed() && limiter.check_n(&7, 2).exceeds_capacity());
    tokio::join!(limiter.until_ready("all"), async { clock.advance(INTERVAL) });
    assert!(!limiter.check("all").is_allowed() && limiter.check(&8).is_allowed());
    assert_eq!(limiter.len(), 2, "8 has evicted 7");
}

#[tokio::test(start_paused = true)]
async fn the_rows_of_tower_governor() {
    let limiter = || RateLimiter::new(TokenBucket::new(1, INTERVAL).burst(5));
    let global = || RateLimitLayer::by_key(limiter(), |_| Some("all".into()));
    let behind_proxy =
        RateLimitLayer::new(limiter()).clients(ClientSource::new(TrustedProxies::Hops(1)));
    let computed =
        RateLimitLayer::by_key(limiter(), |request| Some(request.method.to_string().into()));
    let writes = global().cost(|request| u32::from(!request.method.is_safe()));
    let explain = MapResponseLayer::new(|response: Response<Body>| {
        let text = response.extensions().get::<Refusal>().map(ToString::to_string);
        response.map(|body| text.map_or(body, Body::from))
    });
    // Two clients send 10 requests with each of three methods.
    for (layer, expected) in [(global(), 5), (behind_proxy, 10), (computed, 15), (writes, 25)] {
        let (layers, mut admitted) = ((explain.clone(), layer.headers(HeaderStyle::XRateLimit)), 0);
        for (index, method) in (0..60).zip(["GET", "POST", "PUT"].into_iter().cycle()) {
            let request = Request::builder()
                .method(method)
                .header("x-forwarded-for", format!("192.0.2.{}", index % 2));
            let response = send(&layers, request.body(Body::empty()).unwrap()).await;
            assert_eq!(header(response.headers(), "x-ratelimit-limit"), "5");
            if response.status() == 200 {
                admitted += 1;
            } else {
                assert_eq!(header(response.headers(), "x-ratelimit-remaining"), "0");
                let body = axum::body::to_bytes(response.into_body(), 99).await.unwrap();
                assert_eq!(body, "rate limited; retry after 2s");
            }
        }
        assert_eq!(admitted, expected);
    }
}
