//! Checks the documented way to invalidate the responses of a `CacheLayer` inside a nested router.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::Request;
use axum::routing::get;
use http_body_util::BodyExt;
use tower::ServiceExt;
use voussoir::tower::CacheLayer;

async fn get_users(app: &Router) -> Bytes {
    let request = Request::get("http://api.example/v1/users").body(Body::empty()).unwrap();
    let response = app.clone().oneshot(request).await.unwrap();
    response.into_body().collect().await.unwrap().to_bytes()
}

#[tokio::test(start_paused = true)]
async fn cache_invalidation_needs_the_url_without_the_nested_routers_prefix() {
    let version = Arc::new(AtomicU32::new(1));
    let users = get(move || {
        let body = format!("version {}", version.fetch_add(1, Relaxed));
        ready(([("cache-control", "max-age=60")], body))
    });
    let cache = CacheLayer::new(1 << 20);
    let app = Router::new().nest("/v1", Router::new().route("/users", users).layer(cache.clone()));
    assert_eq!(get_users(&app).await, "version 1");

    cache.invalidate("api.example/v1/users");
    assert_eq!(get_users(&app).await, "version 1");

    cache.invalidate("api.example/users");
    assert_eq!(get_users(&app).await, "version 2");
}
