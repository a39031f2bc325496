//! What `RateLimitLayer` guarantees to clients and to the service behind it.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::{Router, middleware::map_request, routing};
use futures_util::future::join_all;
use http::{Request, StatusCode};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use proptest::prelude::*;
use voussoir_core::ManualClock;
use voussoir_ratelimit::{RateLimiter, TokenBucket};
use voussoir_tower::{ClientSource, RateLimitLayer, Refusal, RefusalReason, TrustedProxies};

use crate::support::{get, header, limit_all, now, send, serve};

const FIVE_PER_SECOND: TokenBucket = TokenBucket::per_second(5).burst(5);

/// A server with a rate limit, and 20 connections to it.
struct Connections {
    clients: Vec<Client<HttpConnector, Body>>,
    address: SocketAddr,
    is_http2: bool,
    /// The peer addresses that the server has seen, one per connection.
    peers: Arc<Mutex<HashSet<SocketAddr>>>,
}

impl Connections {
    async fn open(layer: RateLimitLayer, is_http2: bool) -> Self {
        let peers = Arc::new(Mutex::new(HashSet::new()));
        let seen = Arc::clone(&peers);
        let remember = move |ConnectInfo(peer): ConnectInfo<SocketAddr>, request: Request<Body>| {
            seen.lock().unwrap().insert(peer);
            let mut request = request;
            if cfg!(not(feature = "axum")) {
                request.extensions_mut().insert(peer);
            }
            async { request }
        };

        let app = Router::new()
            .route("/0", routing::get(|| async {}))
            .route("/1", routing::get(|| async {}))
            .layer(layer)
            .layer(map_request(remember));
        let client = |_| Client::builder(TokioExecutor::new()).http2_only(is_http2).build_http();
        Self { clients: (0..20).map(client).collect(), address: serve(app).await, is_http2, peers }
    }

    /// Sends 500 requests to two routes, and returns how many were admitted.
    async fn admitted(&self) -> u64 {
        let connections = self.clients.iter().map(|client| async move {
            let send = |index| async move {
                let uri = format!("http://{}/{}", self.address, index % 2);
                client.request(get(&uri)).await.unwrap().status()
            };

            let mut statuses = vec![send(0).await];
            if self.is_http2 {
                statuses.extend(join_all((1..25).map(send)).await);
            } else {
                for index in 1..25 {
                    statuses.push(send(index).await);
                }
            }
            let refused = |status: &&StatusCode| **status == StatusCode::TOO_MANY_REQUESTS;
            25 - statuses.iter().filter(refused).count() as u64
        });

        let admitted = join_all(connections).await.into_iter().sum();
        assert_eq!(self.peers.lock().unwrap().len(), 20);
        admitted
    }
}

async fn admits_exactly_the_limit(is_http2: bool) {
    let clock = ManualClock::new();
    let limiter = RateLimiter::builder(FIVE_PER_SECOND).clock(&clock).build().unwrap();
    let layer = RateLimitLayer::new(limiter.clone());
    let connections = Connections::open(layer, is_http2).await;

    for seconds in [1, 1, 0] {
        assert_eq!(connections.admitted().await, 5);
        clock.advance(Duration::from_secs(seconds));
    }
    assert_eq!(connections.admitted().await, 0);
    // Check that the layer used the clients' IP address as the key.
    assert!(!limiter.peek("127.0.0.1").is_allowed());
}

#[tokio::test]
async fn http1_connections_from_one_address_share_one_rate_limit() {
    admits_exactly_the_limit(false).await;
}

#[tokio::test]
async fn http2_connections_from_one_address_share_one_rate_limit() {
    admits_exactly_the_limit(true).await;
}

#[tokio::test]
async fn the_rate_limit_holds_with_the_real_clock() {
    let limiter = RateLimiter::builder(FIVE_PER_SECOND).build().unwrap();
    let start = Instant::now();
    let connections = Connections::open(RateLimitLayer::new(limiter), false).await;
    let mut admitted = 0;
    for _ in 0..3 {
        admitted += connections.admitted().await;
    }
    let most = 5 + start.elapsed().as_millis() as u64 / 200;
    assert!((5..=most).contains(&admitted), "{admitted} of 1500 requests admitted, limit {most}");
}

proptest! {
    /// `Retry-After` is in whole seconds, so it must be rounded up.
    #[test]
    fn a_client_that_waits_for_retry_after_is_admitted(
        tokens in 1_u32..50,
        period in 1_u64..500_000,
        moments in 0_u64..1_000,
    ) {
        let clock = ManualClock::new();
        let bucket = TokenBucket::new(tokens, Duration::from_millis(period));
        let limiter = RateLimiter::builder(bucket).clock(&clock).build().unwrap();
        let layer = limit_all(limiter.clone());
        while limiter.check("all").is_allowed() {}
        let full_wait = limiter.check("all").into_result().unwrap_err().retry_after().unwrap();
        clock.advance(full_wait.mul_f64(moments as f64 / 1_000.0));
        let exact = limiter.peek("all").into_result().unwrap_err().retry_after().unwrap();

        let refused = now(send(&layer, get("/")));
        prop_assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS);
        let seconds: u64 = header(refused.headers(), "retry-after").parse().unwrap();
        prop_assert_eq!(u128::from(seconds), exact.as_nanos().div_ceil(1_000_000_000).max(1));
        clock.advance(Duration::from_secs(seconds));
        prop_assert_eq!(now(send(&layer, get("/"))).status(), StatusCode::OK);
    }
}

#[tokio::test]
async fn a_request_without_a_rate_limit_key_gets_401() {
    let limiter = RateLimiter::new(FIVE_PER_SECOND);
    let layer = RateLimitLayer::by_key(limiter, |request| {
        Some(request.headers.get("x-api-key")?.to_str().ok()?.into())
    });

    let refused = send(&layer, get("/")).await;
    assert_eq!(refused.status(), StatusCode::UNAUTHORIZED);
    let refusal = refused.extensions().get::<Refusal>().unwrap();
    assert_eq!((refusal.reason(), refusal.retry_after()), (RefusalReason::KeyMissing, None));
    assert_eq!(header(refused.headers(), "retry-after"), "");
    assert_eq!(header(refused.headers(), "www-authenticate"), "ApiKey");

    let mut request = get("/");
    request.headers_mut().insert("x-api-key", "ada".parse().unwrap());
    assert_eq!(send(&layer, request).await.status(), StatusCode::OK);
}

/// Sends 20 requests that each claim a different address in `X-Forwarded-For`, and returns how many
/// are admitted. `last_entry` is appended to each header.
async fn admitted_with_forged_headers(layer: RateLimitLayer, last_entry: &str) -> usize {
    let peer: SocketAddr = "10.0.0.1:4000".parse().unwrap();
    let mut admitted = 0;
    for index in 0..20 {
        let mut request = get("/");
        request.extensions_mut().insert(peer);
        let forged = format!("6.6.6.{index}{last_entry}");
        request.headers_mut().insert("x-forwarded-for", forged.parse().unwrap());
        admitted += usize::from(send(&layer, request).await.status() == StatusCode::OK);
    }
    admitted
}

#[tokio::test]
async fn a_forged_x_forwarded_for_is_ignored() {
    let layer = || {
        let limiter = RateLimiter::builder(FIVE_PER_SECOND).clock(&ManualClock::new()).build();
        RateLimitLayer::new(limiter.unwrap())
    };
    assert_eq!(admitted_with_forged_headers(layer(), "").await, 5);

    // A trusted proxy appends the address of the client, so only the last entry counts.
    let trusted = TrustedProxies::networks(["10.0.0.0/8".parse().unwrap()]);
    let clients = ClientSource::new(trusted);
    let behind_proxy = layer().clients(clients.clone());
    assert_eq!(admitted_with_forged_headers(behind_proxy, ", 203.0.113.7").await, 5);
    // As a control, leave the proxy's entry out. The forged address is then the last entry, so each
    // request counts as a different client.
    assert_eq!(admitted_with_forged_headers(layer().clients(clients), "").await, 20);
}

#[tokio::test]
async fn clients_have_separate_limits() {
    let limiter = RateLimiter::builder(FIVE_PER_SECOND).clock(&ManualClock::new()).build();
    let layer = RateLimitLayer::new(limiter.unwrap())
        .peer(|request| request.extensions.get::<IpAddr>().copied());
    for client in ["203.0.113.7", "203.0.113.8", "2001:db8::1"] {
        for index in 0..10 {
            let mut request = get("/");
            request.extensions_mut().insert(client.parse::<IpAddr>().unwrap());
            let is_admitted = send(&layer, request).await.status() == StatusCode::OK;
            assert_eq!(is_admitted, index < 5);
        }
    }
}

#[cfg(feature = "axum")]
#[tokio::test]
async fn the_layer_reads_axums_mock_connect_info() {
    use axum::extract::connect_info::MockConnectInfo;
    use tower::ServiceExt;

    let limiter = RateLimiter::new(TokenBucket::per_day(1));
    let app = Router::new()
        .route("/", routing::get(|| async {}))
        .layer(RateLimitLayer::new(limiter.clone()))
        .layer(MockConnectInfo(SocketAddr::from(([192, 0, 2, 1], 80))));

    assert_eq!(app.oneshot(get("/")).await.unwrap().status(), StatusCode::OK);
    assert!(!limiter.peek("192.0.2.1").is_allowed());
}

#[test]
fn the_default_key_is_the_clients_network_as_a_string() {
    let addresses = (0..=255).map(|octet| IpAddr::from([octet, 255 - octet, octet, octet]));
    for address in addresses.chain(["2001:db8::1".parse().unwrap()]) {
        let limiter = RateLimiter::new(TokenBucket::per_day(1));
        now(send(&RateLimitLayer::new(limiter.clone()).peer(move |_| Some(address)), get("/")));
        assert!(limiter.remove(&ClientSource::default().network(address).to_string()), "{address}");
    }
}

#[test]
fn a_missing_peer_address_gets_500_and_the_log_says_how_to_fix_it() {
    let (reader, writer) = std::io::pipe().unwrap();
    // Keep a second subscriber alive. With only one, `tracing` would let a thread of another test,
    // which has no subscriber, disable the log event that we check for.
    let _other = tracing::Dispatch::new(tracing_subscriber::registry());
    tracing::subscriber::with_default(
        tracing_subscriber::fmt().with_writer(Arc::new(writer)).finish(),
        || {
            let layer = RateLimitLayer::new(RateLimiter::new(FIVE_PER_SECOND));
            for _ in 0..3 {
                assert_eq!(now(send(&layer, get("/"))).status(), 500);
            }
            assert_eq!(
                now(send(&limit_all(RateLimiter::new(FIVE_PER_SECOND)), get("/"))).status(),
                200
            );
        },
    );

    let log = std::io::read_to_string(reader).unwrap();
    assert_eq!(log.matches("into_make_service_with_connect_info").count(), 1, "{log}");
}
