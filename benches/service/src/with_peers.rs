//! The service with `tower_governor`, `moka`, `backon`, and `recloser`.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::{Router, routing::Route, routing::get};
use backon::{ExponentialBuilder, Retryable};
use moka::future::Cache;
use recloser::{AsyncRecloser, Recloser};
use reqwest::Client;
use tokio::time::timeout;
use tower::{Layer, ServiceExt, layer::layer_fn, service_fn};
use tower_governor::governor::GovernorConfigBuilder;
use tower_governor::key_extractor::KeyExtractor;
use tower_governor::{GovernorError, GovernorLayer};

use crate::{Error, Failure, PRO_KEY, find_user};

#[derive(Clone)]
struct App {
    users: Cache<u32, String>,
    client: Client,
    breaker: AsyncRecloser,
    partner: String,
}

#[derive(Clone)]
struct ApiKey;

impl KeyExtractor for ApiKey {
    type Key = String;

    fn extract<T>(&self, request: &axum::http::Request<T>) -> Result<String, GovernorError> {
        let key = request.headers().get("x-api-key").and_then(|key| key.to_str().ok());
        let missing =
            GovernorError::Other { code: StatusCode::UNAUTHORIZED, msg: None, headers: None };
        key.map(str::to_owned).ok_or(missing)
    }
}

pub(crate) fn router(partner: String) -> Result<Router, Error> {
    let app = App {
        users: Cache::builder().max_capacity(10_000).time_to_live(Duration::from_secs(60)).build(),
        client: Client::builder().retry(reqwest::retry::never()).build()?,
        breaker: Recloser::default().into(),
        partner,
    };

    // A `GovernorLayer` has the same limit for all keys, so create one layer for each plan.
    let limited = |per_second: u32| {
        let config = GovernorConfigBuilder::default()
            .period(Duration::from_secs(1) / per_second)
            .burst_size(per_second)
            .key_extractor(ApiKey)
            .use_headers()
            .finish()
            .ok_or("the limit is 0")?;
        let limiter = config.limiter().clone();
        thread::spawn(move || {
            loop {
                thread::sleep(Duration::from_secs(60));
                limiter.retain_recent();
            }
        });
        Ok::<_, Error>(GovernorLayer::new(config))
    };
    let layers = [limited(100)?, limited(1000)?];
    let limits = layer_fn(move |route: Route| {
        let by_plan = Arc::new(layers.each_ref().map(|layer| layer.layer(route.clone())));
        service_fn(move |request: Request| {
            let is_pro = request.headers().get("x-api-key").is_some_and(|key| key == PRO_KEY);
            by_plan[usize::from(is_pro)].clone().oneshot(request)
        })
    });

    Ok(Router::new()
        .route("/users/{id}", get(user))
        .route("/price", get(price))
        .with_state(app)
        .layer(limits))
}

async fn user(State(app): State<App>, Path(id): Path<u32>) -> Result<String, Failure> {
    Ok(app.users.try_get_with(id, find_user(id)).await?)
}

async fn price(State(app): State<App>) -> Result<String, Failure> {
    let ask = || async {
        let response = app.client.get(&app.partner).send().await?;
        response.error_for_status()?.text().await
    };
    let backoff = ExponentialBuilder::default()
        .with_min_delay(Duration::from_millis(50))
        .with_max_times(2)
        .with_jitter();
    let is_rejected = |error: &reqwest::Error| error.status().is_some_and(|s| s.is_client_error());
    let call = (|| app.breaker.call_with(|error: &_| !is_rejected(error), ask()))
        .retry(backoff)
        .when(|error| matches!(error, recloser::Error::Inner(error) if !is_rejected(error)));
    Ok(timeout(Duration::from_secs(2), call).await??)
}
