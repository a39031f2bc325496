//! The two services under test, one with `Cache` and one with `CacheLayer`. Like the simulator's
//! baseline client, each has a timeout and does not retry.

use std::rc::Rc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::CACHE_CONTROL;
use axum::http::{Method, Request, Response};
use http_body_util::BodyExt;
use tokio::task::{spawn_local, yield_now};
use tokio::time::timeout;
use tower::{ServiceBuilder, ServiceExt, service_fn};
use voussoir::cache::Cache;
use voussoir::tower::{CacheLayer, TimeoutLayer};
use voussoir_sim::{Call, CallKind, Cluster, ServerError};

use super::workload::{Mode, Workload};

/// How long stale values stay usable in `Mode::StaleIfError`. Many of the simulated faults last
/// longer than this.
const STALE_TIME: Duration = Duration::from_secs(30);

pub(super) fn cache(workload: Workload, database: Cluster) -> impl AsyncFn(Call) -> bool {
    let time = database.timeout();
    let builder = Cache::<u64, ()>::builder(10_000).ttl(workload.ttl);
    let builder = match workload.mode {
        Mode::Plain => builder,
        Mode::Refresh => builder.refresh_ahead(workload.ttl / 4).background_timeout(time),
        Mode::StaleIfError => builder.keep_stale(STALE_TIME).background_timeout(time),
    };
    let cache = builder.build().unwrap();

    with_callers(workload, time, async move |call| {
        let key = workload.key(call);
        let query = |_| {
            let database = database.clone();
            async move { database.call(call).await }
        };

        if call.kind() == CallKind::Post {
            return query(key).await.inspect(|()| _ = cache.remove(&key)).is_ok();
        }
        match workload.mode {
            Mode::StaleIfError => cache.get_or_stale_async(&key, time / 4, query).await.is_ok(),
            Mode::Plain | Mode::Refresh => cache.get_or_load_async(&key, query).await.is_ok(),
        }
    })
}

pub(super) fn layer(workload: Workload, database: Cluster) -> impl AsyncFn(Call) -> bool {
    let time = database.timeout();
    let layer = CacheLayer::new(64 << 20);
    let layer = match workload.mode {
        Mode::Plain => layer,
        Mode::Refresh => layer.stale_while_revalidate(STALE_TIME),
        Mode::StaleIfError => layer.stale_if_error(STALE_TIME),
    };

    let handler = service_fn(move |request: Request<Body>| {
        let database = database.clone();
        let call = *request.extensions().get::<Call>().unwrap();
        async move {
            let max_age = format!("max-age={}", workload.ttl.as_secs());
            let response = match database.call(call).await {
                Ok(()) => Response::builder().header(CACHE_CONTROL, max_age),
                Err(ServerError::Status { code, .. }) => Response::builder().status(code),
                Err(error) => return Err(error),
            };
            Ok(response.body(Body::from("page")).unwrap())
        }
    });

    let service = ServiceBuilder::new()
        .option_layer(workload.has_deadline.then(|| TimeoutLayer::new(time)))
        .layer(layer)
        .service(handler);

    with_callers(workload, time, async move |call| {
        let method = if call.kind() == CallKind::Post { Method::POST } else { Method::GET };
        let request = Request::builder().method(method).uri(format!("/{}", workload.key(call)));
        let request = request.extension(call).body(Body::empty()).unwrap();

        let Ok(response) = service.clone().oneshot(request).await else { return false };
        response.status().is_success() && response.into_body().collect().await.is_ok()
    })
}

/// Wraps a service in a timeout. Before some calls, which the workload picks, it also makes an
/// extra call for the same key that gives up after `workload.impatience`.
fn with_callers(
    workload: Workload,
    time: Duration,
    service: impl AsyncFn(Call) -> bool + 'static,
) -> impl AsyncFn(Call) -> bool {
    let service = Rc::new(service);
    async move |call| {
        if workload.follows_impatient_caller(call) {
            let service = Rc::clone(&service);
            spawn_local(async move { timeout(workload.impatience, service(call)).await });
            yield_now().await;
        }
        timeout(time, service(call)).await == Ok(true)
    }
}
