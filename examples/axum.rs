//! An HTTP service with limits for each API key, a cached lookup, and a protected outgoing call.
//!
//! ```sh
//! cargo run --features axum,cache --example axum
//! curl -i -H 'x-api-key: ada' http://127.0.0.1:3000/users/7
//! ```

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{StatusCode, request::Parts};
use axum::{Router, routing::get};
use voussoir::breaker::{Backoff, CircuitBreaker, Policy, Retry};
use voussoir::cache::Cache;
use voussoir::ratelimit::{Plan, RateLimiter, TokenBucket};
use voussoir::tower::RateLimitLayer;

#[derive(Clone)]
struct App {
    users: Cache<u32, String>,
    database: Policy,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Each account may send 5 requests per second, or 50 with the plan "pro".
    let limiter = RateLimiter::builder(Plan::new("free", TokenBucket::per_second(5)))
        .plan(Plan::new("pro", TokenBucket::per_second(50)))
        .build()?;
    let limits = RateLimitLayer::by_key(limiter, |request| Some(account(request)?.id.into()))
        .plan(|request| Some(account(request)?.plan));
    let backoff = Backoff::exponential(Duration::from_millis(50)).jitter();
    let app = App {
        users: Cache::builder(10_000).ttl(Duration::from_secs(60)).build()?,
        database: Policy::builder()
            .timeout(Duration::from_secs(2))
            .retry(Retry::new(backoff).max_attempts(3).idempotent())
            .breaker(CircuitBreaker::builder())
            .build()?,
    };
    let router = Router::new().route("/users/{id}", get(user)).with_state(app).layer(limits);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    println!("ready on http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, router).await?)
}

struct Account {
    id: &'static str,
    plan: &'static str,
}

/// Stands for your table of API keys. Requests with other keys get status 401.
fn account(request: &Parts) -> Option<Account> {
    match request.headers.get("x-api-key")?.as_bytes() {
        b"ada" => Some(Account { id: "1", plan: "pro" }),
        b"bob" => Some(Account { id: "2", plan: "free" }),
        _ => None,
    }
}

async fn user(State(app): State<App>, Path(id): Path<u32>) -> Result<String, StatusCode> {
    // However many requests need a missing user, one of them asks the database.
    let load = |id| async move { app.database.call_async(|_| ask_database(id)).await };
    let user = app.users.get_or_load_async(&id, load).await;
    user.map_err(|error| {
        eprintln!("cannot load user {id}: {error}"); // the reason is for your log, not for clients
        StatusCode::SERVICE_UNAVAILABLE
    })
}

async fn ask_database(id: u32) -> Result<String, std::io::Error> {
    tokio::time::sleep(Duration::from_millis(5)).await; // stands for a query
    Ok(format!("user {id}\n"))
}
