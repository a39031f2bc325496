//! The options of `RateLimitLayer`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use http::{HeaderMap, StatusCode};
use tokio::time::{Instant, sleep};
use voussoir_ratelimit::{
    Answer, ConfigError, Decision, Key, LeakyBucket, ManualClock, Plan, RateLimit, RateLimiter,
    RateLimiterBuilder, RestartedLimit, StoreError, TokenBucket,
};
use voussoir_tower::{HeaderStyle, RateLimitLayer};

use crate::support::{get, header, limit_all, send};

/// Returns a limiter that allows 2 requests per second, and whose clock stands still.
fn two_per_second() -> RateLimiter {
    RateLimiter::builder(TokenBucket::per_second(2)).clock(&ManualClock::new()).build().unwrap()
}

/// Sends `count` requests, and returns how many were admitted.
async fn admitted(layer: &RateLimitLayer, count: usize) -> usize {
    let mut admitted = 0;
    for _ in 0..count {
        admitted += usize::from(send(layer, get("/")).await.status() == StatusCode::OK);
    }
    admitted
}

#[tokio::test]
async fn plans_have_their_own_limits_and_names() {
    let limiter = RateLimiter::builder(Plan::new("free", TokenBucket::per_second(2)))
        .plan(Plan::new("pro", TokenBucket::per_second(5)))
        .clock(&ManualClock::new())
        .build();
    let limiter = limiter.unwrap();
    let layer = RateLimitLayer::by_key(limiter.clone(), |request| {
        Some(request.headers.get("x-api-key")?.to_str().ok()?.into())
    })
    .plan(|request| Some(if request.headers["x-api-key"] == "ada" { "pro" } else { "unknown" }));

    for (key, quota, policy) in [("ada", 5, "\"pro\";q=5;w=1"), ("bob", 2, "\"free\";q=2;w=1")] {
        for index in 0..8 {
            let mut request = get("/");
            request.headers_mut().insert("x-api-key", key.parse().unwrap());
            let response = send(&layer, request).await;
            assert_eq!(response.status() == StatusCode::OK, index < quota, "{key}");
            assert_eq!(header(response.headers(), "ratelimit-policy"), policy);
        }
    }
}

#[tokio::test]
async fn a_per_request_limit_can_change_without_granting_a_new_burst() {
    let layer = limit_all(two_per_second())
        .limit(|request| header(&request.headers, "x-quota").parse().ok());

    for (quota, expected, policy) in [
        ("5/h", 5, "\"custom\";q=5;w=3600"),
        ("3/h", 0, "\"custom\";q=3;w=3600"),
        ("8/h", 3, "\"custom\";q=8;w=3600"),
        ("none", 2, "\"default\";q=2;w=1"),
    ] {
        for index in 0..8 {
            let mut request = get("/");
            request.headers_mut().insert("x-quota", quota.parse().unwrap());
            let response = send(&layer, request).await;
            assert_eq!(response.status() == StatusCode::OK, index < expected, "{quota}");
            assert_eq!(header(response.headers(), "ratelimit-policy"), policy);
        }
    }
}

/// Returns the names of all headers, in alphabetical order.
fn names(headers: &HeaderMap) -> Vec<&str> {
    let mut names: Vec<_> = headers.keys().map(http::HeaderName::as_str).collect();
    names.sort_unstable();
    names
}

#[tokio::test]
async fn each_header_style_sends_exactly_the_expected_header_names() {
    let x = ["x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-reset"];
    let draft_06 =
        ["ratelimit-limit", "ratelimit-policy", "ratelimit-remaining", "ratelimit-reset"];
    let styles: [(HeaderStyle, &[&str]); 6] = [
        (HeaderStyle::Draft11, &["ratelimit", "ratelimit-policy"]),
        (HeaderStyle::Draft07, &["ratelimit", "ratelimit-policy"]),
        (HeaderStyle::Draft06, &draft_06),
        (HeaderStyle::XRateLimit, &x),
        (HeaderStyle::XRateLimitEpoch, &x),
        (HeaderStyle::None, &[]),
    ];
    for (style, expected) in styles {
        let layer = limit_all(two_per_second()).headers(style);
        let response = send(&layer, get("/")).await;
        assert_eq!(names(response.headers()), expected, "{style:?}");

        admitted(&layer, 1).await;
        let refused = send(&layer, get("/")).await;
        let mut expected = [expected, &["cache-control", "retry-after"]].concat();
        expected.sort_unstable();
        assert_eq!(names(refused.headers()), expected, "{style:?}");
        assert_eq!(header(refused.headers(), "retry-after"), "1");
    }
}

#[tokio::test]
async fn the_cost_function_can_charge_a_request_several_tokens() {
    let limiter = RateLimiter::builder(TokenBucket::per_second(10)).clock(&ManualClock::new());
    let layer = limit_all(limiter.build().unwrap())
        .cost(|request| if request.uri.path() == "/export" { 4 } else { 1 });
    for status in [StatusCode::OK, StatusCode::OK, StatusCode::TOO_MANY_REQUESTS] {
        assert_eq!(send(&layer, get("/export")).await.status(), status);
    }
    assert_eq!(admitted(&layer, 5).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_leaky_bucket_spaces_requests() {
    let bucket = LeakyBucket::per_second(5).queue(3);
    let limiter = RateLimiter::new(bucket);
    let layer = limit_all(limiter);
    let start = Instant::now();
    let requests = (0..6).map(|_| async {
        let status = send(&layer, get("/")).await.status();
        (status.as_u16(), start.elapsed().as_millis() / 10 * 10)
    });
    let answers = join_all(requests).await;
    assert_eq!(answers, [(200, 0), (200, 200), (200, 400), (200, 600), (429, 0), (429, 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_limit_in_shadow_mode_neither_refuses_nor_delays_requests() {
    let denied = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&denied);
    let limiter =
        RateLimiter::builder(LeakyBucket::per_second(5).queue(3)).observer(move |event| {
            seen.fetch_add(usize::from(!event.decision.is_allowed()), Ordering::Relaxed);
        });
    let layer = limit_all(limiter.build().unwrap()).shadow(true);

    let start = Instant::now();
    assert_eq!(admitted(&layer, 10).await, 10);
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert_eq!(denied.load(Ordering::Relaxed), 6);
}

/// A limiter that answers after 5 ms, like a shared store.
struct Remote(RateLimiter);

impl RateLimit for Remote {
    fn check_n(&self, key: &Key<'_>, n: u32) -> Answer<(Decision, Plan)> {
        let answer = RateLimit::check_n(&self.0, key, n);
        Answer::Later(Box::pin(async move {
            sleep(Duration::from_millis(5)).await;
            answer.await
        }))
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

#[tokio::test(start_paused = true)]
async fn an_asynchronous_limiter_is_awaited() {
    let layer = limit_all(Remote(two_per_second()));
    let responses = join_all((0..5).map(|_| send(&layer, get("/")))).await;
    let statuses: Vec<_> = responses.iter().map(|response| response.status().as_u16()).collect();
    assert_eq!(statuses, [200, 200, 429, 429, 429]);
    assert_eq!(header(responses[1].headers(), "ratelimit"), "\"default\";r=0;t=1");
    assert_eq!(header(responses[2].headers(), "retry-after"), "1");
}

#[tokio::test]
async fn with_two_layers_the_headers_describe_the_limit_that_refused_the_request() {
    let limit = |text: &str, name| {
        let limit: voussoir_ratelimit::Limit = text.parse().unwrap();
        let limiter = RateLimiter::builder(Plan::new(name, limit))
            .clock(&ManualClock::new())
            .build()
            .unwrap();
        limit_all(limiter)
    };

    let layers = tower::layer::util::Stack::new(limit("1/min", "inner"), limit("3/min", "outer"));
    for (status, state) in [
        (StatusCode::OK, "\"inner\";r=0;t=60"),
        (StatusCode::TOO_MANY_REQUESTS, "\"inner\";r=0;t=60"),
        (StatusCode::TOO_MANY_REQUESTS, "\"inner\";r=0;t=60"),
        (StatusCode::TOO_MANY_REQUESTS, "\"outer\";r=0;t=20"),
    ] {
        let response = send(&layers, get("/")).await;
        assert_eq!(response.status(), status);
        assert_eq!(header(response.headers(), "ratelimit"), state);
    }
}

/// Stacks a strict layer and a lax one. The response must have the strict layer's rate limit
/// headers (see ring-ratelimit#6).
#[tokio::test]
async fn the_stricter_of_two_layers_sets_the_headers_regardless_of_layer_order_and_style() {
    let layer = |limit: &str, style| {
        let limit: voussoir_ratelimit::Limit = limit.parse().unwrap();
        let limiter = RateLimiter::builder(limit).clock(&ManualClock::new()).build().unwrap();
        limit_all(limiter).headers(style)
    };
    let styles = [
        HeaderStyle::Draft11,
        HeaderStyle::Draft07,
        HeaderStyle::Draft06,
        HeaderStyle::XRateLimit,
        HeaderStyle::XRateLimitEpoch,
    ];
    let pairs = styles.into_iter().flat_map(|one| styles.map(|other| (one, other)));

    for (strict_style, lax_style) in pairs {
        for (strict, lax) in [("1/min", "100/h"), ("9/s", "10/h"), ("1/h", "1/min")] {
            let mut expected =
                send(&layer(strict, strict_style), get("/")).await.into_parts().0.headers;
            // Leave `x-ratelimit-reset` out of the comparison. It can be a Unix time, which may
            // advance by a second between the two requests.
            expected.remove("x-ratelimit-reset");

            for is_strict_outside in [false, true] {
                let mut layers = [layer(strict, strict_style), layer(lax, lax_style)];
                layers.rotate_left(usize::from(is_strict_outside));
                let [inner, outer] = layers;

                let mut response =
                    send(&tower::layer::util::Stack::new(inner, outer), get("/")).await;
                response.headers_mut().remove("x-ratelimit-reset");
                assert_eq!(
                    *response.headers(),
                    expected,
                    "{lax} {lax_style:?} {is_strict_outside}"
                );
            }
        }
    }
}

#[tokio::test]
async fn reconfigured_plans_apply_to_a_running_service_without_granting_a_new_burst() {
    let limiter = two_per_second();
    let layer = limit_all(limiter.clone());
    assert_eq!(admitted(&layer, 9).await, 2);
    limiter.reconfigure(Plan::new("new", TokenBucket::per_minute(6))).unwrap();
    let response = send(&layer, get("/")).await;
    assert_eq!(header(response.headers(), "ratelimit-policy"), "\"new\";q=6;w=60");
    assert_eq!(header(response.headers(), "ratelimit"), "\"new\";r=3;t=30");
    assert_eq!(admitted(&layer, 9).await, 3);
}

#[tokio::test]
async fn by_key_limits_requests_by_a_key_that_a_closure_computes() {
    let layer = RateLimitLayer::by_key(two_per_second(), |request| {
        Some(request.uri.path().to_lowercase().into())
    });
    for (path, status) in [("/ada", 200), ("/Ada", 200), ("/ADA", 429), ("/bob", 200)] {
        assert_eq!(send(&layer, get(path)).await.status(), status);
    }
}
