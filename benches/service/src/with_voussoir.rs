//! The version of the benchmarked service that is built with voussoir.
//!
//! This benchmark accepts any API key. A real service must authenticate in front of the rate limit.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::{Router, routing::get};
use reqwest::Client;
use voussoir::breaker::{Backoff, CircuitBreaker, ErrorClass, Policy, Retry};
use voussoir::cache::Cache;
use voussoir::ratelimit::{Plan, RateLimiter, TokenBucket};
use voussoir::tower::RateLimitLayer;

use crate::{Error, Failure, PRO_KEY, find_user};

#[derive(Clone)]
struct App {
    users: Cache<u32, String>,
    client: Client,
    policy: Policy,
    partner: String,
}

pub(crate) fn router(partner: String) -> Result<Router, Error> {
    let limiter = RateLimiter::builder(Plan::new("free", TokenBucket::per_second(100)))
        .plan(Plan::new("pro", TokenBucket::per_second(1000)))
        .build()?;
    let limits = RateLimitLayer::by_key(limiter, |request| {
        Some(request.headers.get("x-api-key")?.to_str().ok()?.into())
    })
    .plan(|request| (request.headers.get("x-api-key")? == PRO_KEY).then_some("pro"));

    let backoff = Backoff::exponential(Duration::from_millis(50)).jitter();
    let app = App {
        users: Cache::builder(10_000).ttl(Duration::from_secs(60)).build()?,
        client: Client::builder().retry(reqwest::retry::never()).build()?,
        policy: Policy::builder()
            .timeout(Duration::from_secs(2))
            .retry(Retry::new(backoff).max_attempts(3))
            .idempotent()
            .breaker(CircuitBreaker::builder())
            .build()?,
        partner,
    };
    Ok(Router::new()
        .route("/users/{id}", get(user))
        .route("/price", get(price))
        .with_state(app)
        .layer(limits))
}

async fn user(State(app): State<App>, Path(id): Path<u32>) -> Result<String, Failure> {
    Ok(app.users.get_or_load_async(&id, find_user).await?)
}

async fn price(State(app): State<App>) -> Result<String, Failure> {
    let ask = |_| async {
        let response = app.client.get(&app.partner).send().await?;
        response.error_for_status()?.text().await
    };
    let class = |error: &reqwest::Error| match error.status() {
        Some(status) if status.is_client_error() => ErrorClass::Permanent,
        _ => ErrorClass::Transient,
    };
    Ok(app.policy.call_async_with(ask, class, |_, _| {}).await?)
}
