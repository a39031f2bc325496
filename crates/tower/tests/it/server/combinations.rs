//! Stacks our rate limit, bulkhead, and timeout layers in every order, together with one of six
//! layers from tower or tower-http. Also stacks all nine layers in random orders.

use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use futures_util::future::join_all;
use http::{Request, Response, StatusCode};
use proptest::prelude::*;
use tokio::time::sleep;
use tower::buffer::BufferLayer;
use tower::limit::ConcurrencyLimitLayer;
use tower::load_shed::LoadShedLayer;
use tower::load_shed::error::Overloaded;
use tower::util::BoxCloneService;
use tower::{BoxError, Layer, Service, ServiceExt, service_fn};
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::trace::TraceLayer;
use voussoir_breaker::Bulkhead;
use voussoir_ratelimit::{LeakyBucket, RateLimiter};
use voussoir_tower::{BulkheadLayer, TimeoutLayer};

use crate::support::{drop_after, get, run};

/// A wrapper that panics if it is called before it is ready, as `Buffer` and `ConcurrencyLimit` do.
#[derive(Debug)]
struct Strict<S> {
    inner: S,
    is_ready: bool,
}

impl<S: Clone> Clone for Strict<S> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), is_ready: false }
    }
}

impl<S: Service<Request<Body>>> Service<Request<Body>> for Strict<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        let ready = self.inner.poll_ready(context);
        self.is_ready = matches!(ready, Poll::Ready(Ok(())));
        ready
    }

    fn call(&mut self, request: Request<Body>) -> S::Future {
        assert!(std::mem::take(&mut self.is_ready), "called without readiness");
        self.inner.call(request)
    }
}

type Boxed = BoxCloneService<Request<Body>, Response<Body>, BoxError>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Part {
    RateLimit,
    Bulkhead,
    Timeout,
    Buffer,
    ConcurrencyLimit,
    LoadShed,
    Trace,
    HttpTimeout,
    CatchPanic,
}

const OURS: [Part; 3] = [Part::RateLimit, Part::Bulkhead, Part::Timeout];
const OTHERS: [Part; 6] = [
    Part::Buffer,
    Part::ConcurrencyLimit,
    Part::LoadShed,
    Part::Trace,
    Part::HttpTimeout,
    Part::CatchPanic,
];

impl Part {
    /// Wraps `inner` in this layer. The limits are small, so that a leaked permit is noticed.
    fn around(self, inner: Boxed) -> Boxed {
        let inner = Strict { inner, is_ready: false };
        let minute = Duration::from_mins(1);
        match self {
            Self::RateLimit => {
                // This limit delays most requests, but refuses none.
                let bucket = LeakyBucket::per_second(500).queue(1_000);
                let limiter = RateLimiter::new(bucket);
                BoxCloneService::new(crate::support::limit_all(limiter).layer(inner))
            }
            Self::Bulkhead => {
                let bulkhead = Bulkhead::builder(2).queue(1_000, Duration::MAX).build();
                BoxCloneService::new(BulkheadLayer::new(bulkhead).layer(inner))
            }
            Self::Timeout => BoxCloneService::new(TimeoutLayer::new(minute).layer(inner)),
            Self::Buffer => BoxCloneService::new(BufferLayer::new(2).layer(inner)),
            Self::ConcurrencyLimit => {
                BoxCloneService::new(ConcurrencyLimitLayer::new(2).layer(inner))
            }
            Self::LoadShed => BoxCloneService::new(LoadShedLayer::new().layer(inner)),
            Self::Trace => {
                let traced = TraceLayer::new_for_http().layer(inner);
                BoxCloneService::new(traced.map_response(|response| response.map(Body::new)))
            }
            Self::HttpTimeout => {
                let status = StatusCode::REQUEST_TIMEOUT;
                let layer = tower_http::timeout::TimeoutLayer::with_status_code(status, minute);
                BoxCloneService::new(layer.layer(inner))
            }
            Self::CatchPanic => {
                let caught = CatchPanicLayer::new().layer(inner);
                BoxCloneService::new(caught.map_response(|response| response.map(Body::new)))
            }
        }
    }
}

/// Sends one request per entry of `polls` through the layers (outermost first), and drops it after
/// that many polls. Checks that the requests that finish are answered properly, and that the
/// service still works afterward.
async fn survives(parts: &[Part], polls: &[usize]) {
    let handler = service_fn(|_: Request<Body>| async {
        sleep(Duration::from_millis(3)).await;
        Ok::<_, BoxError>(Response::new(Body::empty()))
    });

    let service =
        parts.iter().rev().fold(BoxCloneService::new(handler), |inner, part| part.around(inner));
    let check = |result: Result<Response<Body>, BoxError>| match result {
        Ok(response) => assert_eq!(response.status(), StatusCode::OK, "{parts:?}"),
        Err(error) => assert!(error.is::<Overloaded>(), "{parts:?}: {error}"),
    };

    let requests = polls.iter().map(|polls| async {
        if let Some(result) = drop_after(*polls, service.clone().oneshot(get("/"))).await {
            check(result);
        }
    });
    join_all(requests).await;

    // A service that was made ready but never called must not leak a permit.
    for _ in 0..5 {
        let _ = drop_after(1, service.clone().ready()).await;
    }

    // Give the buffers' worker tasks time to drop the abandoned requests.
    sleep(Duration::from_secs(1)).await;
    for _ in 0..3 {
        let response = service.clone().oneshot(get("/")).await;
        assert_eq!(response.unwrap().status(), StatusCode::OK, "{parts:?}");
    }
}

/// Returns all permutations of these parts.
fn orders(parts: &[Part]) -> Vec<Vec<Part>> {
    let Some((first, rest)) = parts.split_first() else { return vec![Vec::new()] };
    let insert = |order: Vec<Part>| {
        (0..=order.len()).map(move |index| [&order[..index], &[*first], &order[index..]].concat())
    };
    orders(rest).into_iter().flat_map(insert).collect()
}

#[test]
fn three_server_layers_work_in_every_order_with_each_of_six_third_party_layers() {
    let polls: Vec<_> = (0..24).map(|index| index * 7 % 12).collect();
    for other in OTHERS {
        let parts = [&OURS[..], &[other]].concat();
        for order in orders(&parts) {
            run(survives(&order, &polls));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn our_layers_and_six_third_party_layers_work_together_in_random_orders(
        parts in Just([&OURS[..], &OTHERS].concat()).prop_shuffle(),
        polls in prop::collection::vec(0_usize..30, 16),
    ) {
        run(survives(&parts, &polls));
    }
}

#[test]
fn services_wrapped_by_the_same_bulkhead_layer_share_one_bulkhead() {
    run(async {
        let bulkhead = Bulkhead::builder(1).build();
        let layer = BulkheadLayer::new(bulkhead.clone());
        let handler = || {
            service_fn(|_: Request<Body>| async {
                sleep(Duration::from_millis(3)).await;
                Ok::<_, BoxError>(Response::new(Body::empty()))
            })
        };

        let routes = [layer.layer(handler()), layer.layer(handler())];
        let statuses = join_all(routes.map(|route| route.oneshot(get("/")))).await;
        let statuses: Vec<_> = statuses.into_iter().map(|it| it.unwrap().status()).collect();
        assert_eq!(statuses, [StatusCode::OK, StatusCode::SERVICE_UNAVAILABLE]);
    });
}
