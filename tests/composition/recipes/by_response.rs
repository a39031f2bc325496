//! Tests the section "Bans, and counting by response" of the guide's chapter "Protect an endpoint".

use std::net::SocketAddr;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{Router, http::StatusCode, routing::get};
use futures_util::future::join_all;
use tokio::time::sleep;
use tower::ServiceExt;
use voussoir::ratelimit::{Decision, RateLimiter, SlidingWindowLog, TokenBucket};
use voussoir::tower::{ClientSource, RateLimitLayer, Refusal, RefusalReason};

use crate::service::{MS, SECOND};

type Peer = ConnectInfo<SocketAddr>;

const PEERS: [&str; 3] = ["203.0.113.7:1", "[2001:db8::1]:1", "[::ffff:203.0.113.7]:1"];

#[expect(clippy::items_after_statements, reason = "the macro checks the page first")]
fn app() -> Router {
    as_shown_in! { "src/guide/endpoint.md":
        fn key(peer: Peer) -> String {
            ClientSource::default().network(peer.ip()).to_string()
        }

        fn refusal(decision: Decision) -> Option<Response> {
            let seconds = decision.into_result().err()?.retry_after_secs().unwrap_or(60);
            Some((StatusCode::TOO_MANY_REQUESTS, [("retry-after", seconds)]).into_response())
        }

        async fn ban(bans: State<RateLimiter>, peer: Peer, request: Request, next: Next) -> Response {
            let client = key(peer);
            if let Some(refusal) = refusal(bans.peek(&client)) {
                return refusal;
            }

            let response = next.run(request).await;
            if response.extensions().get().map(Refusal::reason) != Some(RefusalReason::RateLimited) {
                return response;
            }
            bans.force_consume(&client, 1);
            refusal(bans.peek(&client)).unwrap_or(response)
        }

        async fn count_404s(misses: State<RateLimiter>, peer: Peer, request: Request, next: Next) -> Response {
            let client = key(peer);
            if let Some(refusal) = refusal(misses.peek(&client)) {
                return refusal;
            }

            // Also ask again after a hit, or status 429 would be just another name for 404.
            let response = next.run(request).await;
            let decision = if response.status() == 404 { misses.check(&client) } else { misses.peek(&client) };
            refusal(decision).unwrap_or(response)
        }

        async fn refund_errors(limiter: State<RateLimiter>, peer: Peer, request: Request, next: Next) -> Response {
            let response = next.run(request).await;
            if response.status().is_server_error() {
                limiter.refund(&key(peer), 1);
            }
            response
        }

        fn protect(routes: Router) -> Router {
            let limiter = RateLimiter::new(TokenBucket::per_minute(100));
            let misses = RateLimiter::new(TokenBucket::per_hour(10));
            let bans = RateLimiter::new(SlidingWindowLog::new(1, Duration::from_mins(15)));
            routes
                .layer(from_fn_with_state(misses, count_404s))
                .layer(from_fn_with_state(limiter.clone(), refund_errors))
                .layer(RateLimitLayer::new(limiter))
                .layer(from_fn_with_state(bans, ban))
        }
    }

    let answer = |status: StatusCode| {
        get(move || async move {
            sleep(50 * MS).await;
            status
        })
    };
    let routes = Router::new()
        .route("/", answer(StatusCode::OK))
        .route("/missing", answer(StatusCode::NOT_FOUND))
        .route("/broken", answer(StatusCode::BAD_GATEWAY));
    protect(routes)
}

async fn send(app: &Router, peer: &str, path: &str) -> Response {
    let peer = ConnectInfo(peer.parse::<SocketAddr>().unwrap());
    let request = Request::get(path).extension(peer).body(Body::empty()).unwrap();
    app.clone().oneshot(request).await.unwrap()
}

/// Sends `count` requests together, and returns how many are not denied.
async fn answered(app: &Router, peer: &str, path: &str, count: usize) -> usize {
    let responses = join_all((0..count).map(|_| send(app, peer, path))).await;
    responses.iter().filter(|response| response.status() != 429).count()
}

#[tokio::test(start_paused = true)]
async fn a_ban_lasts_15_minutes_even_if_the_client_keeps_trying() {
    for peer in PEERS {
        let app = app();
        assert_eq!(answered(&app, peer, "/", 150).await, 100);
        assert_eq!(send(&app, peer, "/").await.headers()["retry-after"], "900");
        assert_eq!(answered(&app, "198.51.100.1:1", "/", 1).await, 1);

        for _ in 0..89 {
            sleep(10 * SECOND).await;
            assert_eq!(answered(&app, peer, "/", 1).await, 0);
        }
        sleep(11 * SECOND).await;
        assert_eq!(answered(&app, peer, "/", 100).await, 100);
    }
}

#[tokio::test(start_paused = true)]
async fn only_404s_count_also_among_concurrent_requests() {
    for peer in PEERS {
        let app = app();
        assert_eq!(answered(&app, peer, "/", 30).await, 30);
        assert_eq!(answered(&app, peer, "/missing", 50).await, 10);
        assert_eq!(answered(&app, peer, "/", 1).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn server_errors_cost_nothing() {
    for peer in PEERS {
        let app = app();
        assert_eq!(answered(&app, peer, "/broken", 100).await, 100);
        assert_eq!(answered(&app, peer, "/", 101).await, 100);
    }
}
