//! Tests the advice from the guide's rate limiter design: authenticate in a separate layer, instead
//! of in the rate limit's key function.

use std::net::Ipv4Addr;

use axum::http::{Request, StatusCode};
use axum::{Router, body::Body, middleware::map_request, routing::get};
use tower::{ServiceExt, util::option_layer};
use voussoir::ratelimit::{RateLimiter, TokenBucket};
use voussoir::tower::RateLimitLayer;

#[derive(Clone)]
#[expect(dead_code, reason = "only the guide's own limit reads the fields")]
struct Account {
    name: &'static str,
    plan: &'static str,
}

/// Returns the guide's service, with `limits` in place of its rate limit.
#[expect(clippy::items_after_statements, reason = "the macro checks the page first")]
fn with_authentication_layer(limits: Option<RateLimitLayer>) -> Router {
    as_shown_in! { "src/guide/designs.md":
        async fn authenticate(mut request: Request<Body>) -> Result<Request<Body>, StatusCode> {
            let account = match request.headers().get("authorization") {
                Some(key) if key == "Bearer key-1" => Account { name: "ada", plan: "pro" },
                Some(key) if key == "Bearer key-2" => Account { name: "bob", plan: "free" },
                _ => return Err(StatusCode::UNAUTHORIZED),
            };
            request.extensions_mut().insert(account);
            Ok(request)
        }
    }

    let limits = option_layer(limits);
    as_shown_in! { "src/guide/designs.md":
        let app = Router::new()
            .route("/", get(|| async { "hello" }))
            .layer(limits)
            .layer(map_request(authenticate));
    }
    app
}

fn without_authentication_layer(limits: Option<RateLimitLayer>) -> Router {
    Router::new().route("/", get("hello")).layer(option_layer(limits))
}

fn limiter() -> RateLimiter {
    RateLimiter::new(TokenBucket::per_minute(100))
}

/// Returns what the guide's per-account limit might become after an ordinary edit.
fn edited_limits() -> [(&'static str, Option<RateLimitLayer>); 3] {
    let by_address = RateLimitLayer::new(limiter()).peer(|_| Some(Ipv4Addr::LOCALHOST.into()));
    let for_all = RateLimitLayer::by_key(limiter(), |_| Some("all".into()));

    [("no limit", None), ("by address", Some(by_address)), ("one for all", Some(for_all))]
}

async fn status(app: &Router, key: &str) -> StatusCode {
    let request = Request::get("/").header("authorization", format!("Bearer {key}"));
    app.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap().status()
}

#[tokio::test]
async fn editing_a_rate_limit_cannot_disable_a_separate_authentication_layer() {
    for (edit, limits) in edited_limits() {
        let app = with_authentication_layer(limits);

        assert_eq!(status(&app, "key-1").await, 200, "{edit}");
        assert_eq!(status(&app, "guess").await, 401, "{edit}");
    }
}

#[tokio::test]
async fn editing_a_rate_limit_disables_authentication_if_the_key_function_authenticates() {
    let checks_keys = RateLimitLayer::by_key(limiter(), |request| {
        (request.headers.get("authorization")? == "Bearer key-1").then_some("ada".into())
    });
    let original = without_authentication_layer(Some(checks_keys));
    assert_eq!(status(&original, "guess").await, 401);

    for (edit, limits) in edited_limits() {
        let app = without_authentication_layer(limits);
        assert_eq!(status(&app, "guess").await, 200, "{edit}");
    }
}
