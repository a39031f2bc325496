//! An HTTP client that calls an unreliable server, using retries, hedging, timeouts, and a circuit
//! breaker.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use axum::{Router, routing::get};
use reqwest_middleware::ClientBuilder;
use voussoir::breaker::{Backoff, CircuitBreaker, Deadline, Hedge, Policy, Retry};
use voussoir::tower::PolicyLayer;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let backoff = Backoff::exponential(Duration::from_millis(50)).jitter();
    let policy = Policy::builder()
        .timeout(Duration::from_secs(5))
        .retry(Retry::new(backoff).max_attempts(4))
        .hedge(Hedge::new(Duration::from_millis(200)))
        .breaker(CircuitBreaker::builder())
        .attempt_timeout(Duration::from_secs(1))
        .build()?;
    // reqwest's own retries can run a `POST` twice, so turn them off.
    let http = reqwest::Client::builder().retry(reqwest::retry::never()).build()?;
    let client = ClientBuilder::new(http).with(PolicyLayer::new(policy)).build();

    let server = start_unreliable_server().await?;
    for user in 1..=3 {
        // If this code ran inside a server, it would pass on the deadline that `TimeoutLayer` has
        // given to the incoming request.
        let deadline = Deadline::within(Duration::from_secs(3));
        let request = client.get(format!("{server}/users/{user}")).with_extension(deadline);
        println!("{}", request.send().await?.error_for_status()?.text().await?);
    }
    Ok(())
}

/// Starts a server that fails two out of every three requests.
async fn start_unreliable_server() -> Result<String, std::io::Error> {
    static REQUESTS: AtomicU32 = AtomicU32::new(0);
    let user = |user: axum::extract::Path<u32>| async move {
        match REQUESTS.fetch_add(1, Ordering::Relaxed) % 3 {
            2 => Ok(format!("user {}", user.0)),
            _ => Err(StatusCode::INTERNAL_SERVER_ERROR),
        }
    };

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let address = format!("http://{}", listener.local_addr()?);
    let router = Router::new().route("/users/{id}", get(user));
    tokio::spawn(async move { axum::serve(listener, router).await });
    Ok(address)
}
