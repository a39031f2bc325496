//! A small shop that shows where voussoir's server layers go among other middleware.

pub mod accounts;
pub mod errors;
pub mod orders;
pub mod products;

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, Request, StatusCode, header::CACHE_CONTROL, request::Parts};
use axum::middleware::{map_request, map_response};
use axum::response::{ErrorResponse, Html};
use axum::{Extension, Router, routing::get, routing::post};
use axum_login::AuthManagerLayerBuilder;
use tower_http::{compression::CompressionLayer, cors::Any, cors::CorsLayer, csrf::CsrfLayer};
use tower_http::{services::ServeDir, set_header::SetResponseHeaderLayer};
use tower_sessions::SessionManagerLayer;
use tower_sessions_sqlx_store::SqliteStore;
use voussoir::breaker::Bulkhead;
use voussoir::ratelimit::{RateLimiter, TokenBucket};
use voussoir::tower::{
    BulkheadLayer, ClientSource, IdempotencyLayer, IdempotencyTable, RateLimitLayer, TimeoutLayer,
    TrustedProxies,
};

use crate::accounts::{Customer, Customers};

/// Builds the shop, which gives each request `timeout` to respond once its session is loaded.
pub fn app(db: sqlx::SqlitePool, timeout: Duration) -> Router {
    let catalog = Extension(products::Catalog::new(db.clone()));
    let (state, transaction) = orders::Tx::setup(db.clone());
    let sessions = SessionManagerLayer::new(SqliteStore::new(db.clone()));
    let sessions = AuthManagerLayerBuilder::new(Customers(db), sessions).build();

    let proxy = TrustedProxies::networks(["127.0.0.1/32".parse().expect("a valid network")]);
    let limiter = RateLimiter::new(TokenBucket::per_second(10).burst(100));
    let rate_limit = RateLimitLayer::new(limiter).clients(ClientSource::new(proxy));
    // Leave half of the time for the work. Otherwise, each request in an overload would get its
    // permit just before its timeout, and none would finish.
    let bulkhead = BulkheadLayer::new(Bulkhead::builder(8).queue(1000, timeout / 2).build());
    let timeout = TimeoutLayer::new(timeout);
    let once = IdempotencyLayer::by_key(IdempotencyTable::new(256 << 20, 4 << 20), |request| {
        Some(request.extensions.get::<Customer>()?.name.as_str().into())
    });
    let once = (map_request(orders::key_from_url), once.required().idempotent_handler());

    // A request passes through each tuple of layers from left to right.
    let public = Router::new()
        .route("/products", get(products::show))
        .fallback_service(ServeDir::new("static"))
        .layer((timeout.clone(), bulkhead.clone(), cache_control("max-age=60")));

    // Signing in has no idempotency layer, because a replayed response would lack the cookie.
    let login = Router::new()
        .route("/login", get(accounts::form).post(accounts::sign_in))
        .route_layer((timeout.clone(), map_request(read_body), bulkhead.clone()));

    // The transaction comes last, so that `once` stores a response only after the commit.
    let authenticate = map_request(accounts::authenticate);
    let orders = Router::new()
        .route("/account", get(accounts::show))
        .route("/checkout", get(orders::checkout))
        .route("/orders", post(orders::pay))
        .route_layer((authenticate, timeout, once, bulkhead, transaction));

    let private =
        login.merge(orders).route_layer((cache_control("no-store"), CsrfLayer::new(), sessions));
    let cors = CorsLayer::new().allow_origin(Any);
    let error_pages = map_response(errors::explain);
    let routes = public.merge(private).layer(catalog);
    routes.layer((cors, CompressionLayer::new(), error_pages, rate_limit)).with_state(state)
}

/// Returns a layer that gives responses a default `Cache-Control` header.
pub fn cache_control(value: &'static str) -> SetResponseHeaderLayer<HeaderValue> {
    SetResponseHeaderLayer::if_not_present(CACHE_CONTROL, HeaderValue::from_static(value))
}

/// Waits for the whole body, so that a stalled upload holds no permit. `once` does that itself.
async fn read_body(head: Parts, body: Bytes) -> Request<Body> {
    Request::from_parts(head, body.into())
}

/// Returns a page with this HTML, in which the caller has escaped any text from the database.
fn page(html: &str) -> Html<String> {
    Html(format!("{}{html}\n", include_str!("page.html")))
}

fn message(text: &str) -> Html<String> {
    page(&format!("<p>{}</p>", html_escape::encode_text(text)))
}

fn internal_error(error: impl std::fmt::Display) -> ErrorResponse {
    eprintln!("a request failed: {error}");
    (StatusCode::INTERNAL_SERVER_ERROR, [(CACHE_CONTROL, "no-store")]).into()
}
