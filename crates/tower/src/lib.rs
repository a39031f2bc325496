//! Layers that protect HTTP and gRPC services and their clients: rate limits, bulkheads, timeouts,
//! response caching, idempotency keys, circuit breakers, retries, hedging, and load balancing.
//!
//! ```
//! use std::time::Duration;
//!
//! use axum::{Router, routing::get};
//! # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } pub mod ratelimit { pub use voussoir_ratelimit::*; } pub mod tower { pub use voussoir_tower::*; } }
//! use voussoir::breaker::Bulkhead;
//! use voussoir::ratelimit::{RateLimiter, TokenBucket};
//! use voussoir::tower::{BulkheadLayer, RateLimitLayer, TimeoutLayer};
//!
//! // Each client may send 10 requests per second, with bursts of up to 100.
//! let limiter = RateLimiter::new(TokenBucket::per_second(10).burst(100));
//!
//! let app: Router = Router::new()
//!     .route("/", get(|| async { "hello" }))
//!     .layer(TimeoutLayer::new(Duration::from_secs(5)))
//!     .layer(BulkheadLayer::new(Bulkhead::builder(256).build()))
//!     .layer(RateLimitLayer::new(limiter)); // the last layer sees requests first
//!
//! // The limiter needs the addresses of clients. Without them, requests get status 500.
//! let service = app.into_make_service_with_connect_info::<std::net::SocketAddr>();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! voussoir is not on crates.io yet. Clone the repository next to your project, and depend on its path:
//!
//! ```toml
//! voussoir = { path = "../voussoir", features = ["axum"] }
//! ```
//!
//! For reqwest, enable the feature `reqwest`, and for other servers and clients, `tower`.
//! To use only this crate, depend on `voussoir-tower` in `crates/tower`, and import from `voussoir_tower`.
//!
//! # Which layer?
//!
//! | To protect your service from | Use | Refused requests get |
//! |---|---|---|
//! | clients that send too many requests | [`RateLimitLayer`] | status 429 |
//! | more requests at the same time than it can handle | [`BulkheadLayer`] | status 503 |
//! | requests that take too long | [`TimeoutLayer`] | status 504 |
//! | a `POST` that arrives twice | [`IdempotencyLayer`] | the first response |
//! | repeating the same work | `CacheLayer` (feature `cache`) | |
//!
//! | To call a service that | Use |
//! |---|---|
//! | can fail, hang, or be slow | [`PolicyLayer`], which combines timeouts, retries, hedging, a circuit breaker, and a bulkhead |
//! | runs on several servers | [`Balanced`] |
//!
//! # Refused requests
//!
//! Server layers answer with ordinary responses, so axum needs no `HandleErrorLayer`. gRPC clients get a
//! gRPC status instead, with `RetryInfo`. [`Refusal`] shows how to add a body of your own.
//!
//! Client layers return a [`RequestError`], whose [`cause`](RequestError::cause) you can match. It stays
//! the same type, however many layers you stack. [`Classify`] decides which responses and errors are
//! failures.
//!
//! # Order
//!
//! `ServiceBuilder` applies its first layer first, and axum's `Router::layer` its last one. Requests should
//! pass through the layers in this order:
//!
//! * on a server: tracing → CORS → rate limit → bulkhead → timeout → handler
//! * on a server with a cache: tracing → CORS → rate limit → timeout → cache → bulkhead → handler
//! * on a server with idempotency keys: … → authentication → rate limit → timeout → idempotency → bulkhead → handler
//! * in a client: [`PolicyLayer`] → [`Balanced`] → client
//!
//! Browsers send no API keys when they ask for permission (`OPTIONS`), and cannot read refusals without CORS
//! headers. So the CORS layer comes before the rate limit. The cache comes before the bulkhead, so that stored
//! responses need no permits.
//!
//! In a `ServiceBuilder`, the response body of the next layer must implement `Default`. The body of
//! `TraceLayer` does not, which is another reason to put it first.
//!
//! Use only one layer that retries, and turn off the retries of the client: three layers with three
//! attempts each send 27 requests to a service that is already in trouble.
//!
//! # What it does not do
//!
//! * **Share limits between processes.** For that, pass the `SharedLimiter` of `voussoir::redis` to
//!   [`RateLimitLayer`].
//! * **Delay outgoing requests to stay below a limit.** Wait for
//!   [`until_ready`](voussoir_ratelimit::RateLimiter::until_ready) before you send them.
//! * **Tracing, compression, CORS, and body limits.** `tower-http` has layers for these.
//!
//! # Features
//!
//! `axum` finds the addresses of clients in axum's `ConnectInfo`, `reqwest` adds `ReqwestService`, and
//! `cache` adds `CacheLayer`. `serde` reads rules from configuration files. All layers need tokio.

// As a module of `voussoir`, this page would have a dead link "All Items".
#![doc = "\n<style>#all-types { display: none }</style>"]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod balanced;
mod bulkhead;
#[cfg(feature = "cache")]
mod cache;
mod classify;
mod client;
mod error;
mod grpc;
mod headers;
mod idempotency;
mod policy;
mod progress;
mod rate_limit;
mod refusal;
mod replay_body;
mod report;
mod request_fn;
#[cfg(feature = "reqwest")]
mod reqwest_service;
mod response_future;
mod rules;
mod service;
mod timeout;
mod tracked_body;

pub use voussoir_core::{Claim, IdempotencyStore};

pub use self::balanced::Balanced;
pub use self::bulkhead::BulkheadLayer;
#[cfg(feature = "cache")]
pub use self::cache::{CacheLayer, CachedBody};
pub use self::classify::{Classify, DefaultClassifier};
pub use self::client::{ClientSource, network::Network, trust::TrustedProxies};
pub use self::error::{FailureCause, RequestError};
pub use self::headers::HeaderStyle;
pub use self::idempotency::{IdempotencyLayer, body::BufferedBody, table::IdempotencyTable};
pub use self::policy::PolicyLayer;
pub use self::rate_limit::RateLimitLayer;
pub use self::refusal::{Refusal, RefusalReason};
pub use self::replay_body::ReplayBody;
#[cfg(feature = "reqwest")]
pub use self::reqwest_service::ReqwestService;
pub use self::response_future::ResponseFuture;
pub use self::rules::set::{RuleOrder, RuleSet};
pub use self::rules::{Rules, key::RuleKey, path::PathPattern, rule::Rule};
pub use self::service::Layered;
pub use self::timeout::TimeoutLayer;
pub use self::tracked_body::TrackedBody;
