//! Tests the advice that the guide gives for servers: its chapter "Protect an endpoint", and the
//! order of layers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use axum::extract::ConnectInfo;
use axum::routing::{get, post};
use axum::{Router, body::Body, http::Request};
use tokio::time::sleep;
use tower::ServiceExt;
use voussoir::ratelimit::{RateLimiter, TokenBucket};
use voussoir::tower::{IdempotencyLayer, IdempotencyTable, RateLimitLayer, TimeoutLayer};

use crate::service::{MS, SECOND};

/// Floods the app from one client with 1,000 requests per second for 3 s, while 20 other clients
/// each send one per second. Returns how many of those 60 requests are denied.
async fn denied_during_a_flood(app: Router) -> u32 {
    let is_served = async |client: u8| {
        let address = ConnectInfo(SocketAddr::from(([192, 0, 2, client], 80)));
        let request = Request::get("/").extension(address).body(Body::empty()).unwrap();
        app.clone().oneshot(request).await.unwrap().status() == 200
    };

    let mut denied = 0;
    for client in (1..=20).cycle().take(60) {
        for _ in 0..50 {
            sleep(MS).await;
            is_served(0).await;
        }
        denied += u32::from(!is_served(client).await);
    }
    denied
}

#[tokio::test(start_paused = true)]
async fn a_flood_does_not_use_up_a_shared_limit_if_the_per_client_limit_runs_first() {
    as_shown_in! { "src/guide/endpoint.md":
        let each_client = RateLimitLayer::new(RateLimiter::new(TokenBucket::per_second(10)));
        let all_clients = RateLimitLayer::new(RateLimiter::single(TokenBucket::per_second(200)));
        let app: Router = Router::new()
            .route("/", get("hello"))
            .layer(all_clients)
            .layer(each_client);
    }
    assert_eq!(denied_during_a_flood(app).await, 0);

    let each = || RateLimitLayer::new(RateLimiter::new(TokenBucket::per_second(10)));
    let all = || RateLimitLayer::new(RateLimiter::single(TokenBucket::per_second(200)));
    let on_the_route = Router::new().route("/", get("hello").layer((each(), all())));
    assert_eq!(denied_during_a_flood(on_the_route).await, 0);

    let reversed = Router::new().route("/", get("hello")).layer(each()).layer(all());
    assert!(denied_during_a_flood(reversed).await > 30);
    let only_one_on_the_route = Router::new().route("/", get("hello").layer(each())).layer(all());
    assert!(denied_during_a_flood(only_one_on_the_route).await > 30);
}

#[tokio::test(start_paused = true)]
async fn failed_logins_from_another_address_do_not_lock_out_the_account_owner() {
    let owner_can_log_in = |attackers_address| {
        let failures = RateLimiter::new(TokenBucket::per_hour(4).burst(5));
        let attacker = ("ada", attackers_address);
        while failures.check(&attacker).remaining() > 0 {}

        failures.check(&("ada", "192.0.2.1")).is_allowed()
    };

    assert!(owner_can_log_in("203.0.113.7"));
    assert!(!owner_can_log_in("192.0.2.1"));
}

#[tokio::test(start_paused = true)]
async fn an_explicit_idempotency_handler_timeout_lets_a_handler_outlast_the_outer_timeout() {
    let finishes = async |once: IdempotencyLayer| {
        let has_finished = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_finished);
        let handler = async move || {
            sleep(360 * SECOND).await;
            flag.store(true, Relaxed);
        };
        let app: Router = Router::new()
            .route("/", post(handler))
            .layer(once)
            .layer(TimeoutLayer::new(300 * SECOND));

        let request = Request::post("/").header("idempotency-key", "1").body(Body::empty());
        assert_eq!(app.oneshot(request.unwrap()).await.unwrap().status(), 504);
        sleep(600 * SECOND).await;
        has_finished.load(Relaxed)
    };

    let table = || IdempotencyTable::new(1 << 20, 1 << 20);
    let once = || IdempotencyLayer::by_key(table(), |_| Some("ada".into()));
    assert!(finishes(once().handler_timeout(600 * SECOND)).await);
    assert!(!finishes(once()).await);
}
