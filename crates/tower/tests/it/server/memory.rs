//! Counts allocations. The layers run for every request, so they should avoid unnecessary ones.

use std::future::ready;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use allocation_counter::measure;
use http::header::RETRY_AFTER;
use http::{Request, Response, StatusCode};
use tower::{Layer, Service, service_fn};
use voussoir_breaker::{Bulkhead, Deadline};
use voussoir_core::ManualClock;
use voussoir_ratelimit::{RateLimiter, TokenBucket};
use voussoir_tower::{BulkheadLayer, HeaderStyle, RateLimitLayer, Refusal, TimeoutLayer};

type Hello = tower::util::ServiceFn<fn(Request<()>) -> HelloFuture>;
type HelloFuture = std::future::Ready<Result<Response<()>, !>>;

/// Runs a future that returns `Pending` at most once, and returns its output.
fn poll_twice<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    for _ in 0..2 {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
    panic!("the future waits");
}

/// Returns the number of allocations for this request, and the response.
fn allocations<L>(layer: &L, request: Request<()>) -> (u64, Response<()>)
where
    L: Layer<Hello>,
    L::Service: Service<Request<()>, Response = Response<()>, Error = !>,
{
    let mut service = layer.layer(service_fn(|_| ready(Ok(Response::new(())))));
    let mut response = None;
    let counted = measure(|| response = poll_twice(service.call(request)).ok());
    (counted.count_total, response.unwrap())
}

#[test]
fn rate_limit_layer_without_headers_admits_a_known_client_without_allocating() {
    let bucket = TokenBucket::per_second(10);
    let limiter = RateLimiter::builder(bucket).clock(&ManualClock::new()).build().unwrap();
    let layer = RateLimitLayer::new(limiter)
        .peer(|_| Some([192, 0, 2, 1].into()))
        .headers(HeaderStyle::None);
    allocations(&layer, Request::default()); // stores the new key
    for _ in 0..9 {
        let (count, response) = allocations(&layer, Request::default());
        assert_eq!((count, response.status()), (0, StatusCode::OK));
    }

    let (count, refused) = allocations(&layer, Request::default());
    assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS);
    assert!(count <= 3 + allocations_of(&refused), "{count}");
}

/// Returns how many allocations it takes just to build a refusal response like this one.
fn allocations_of(refused: &Response<()>) -> u64 {
    let refusal = *refused.extensions().get::<Refusal>().unwrap();
    let counted = measure(|| {
        let mut response = Response::new(());
        response.headers_mut().insert(RETRY_AFTER, 1.into());
        response.extensions_mut().insert(refusal);
    });
    counted.count_total
}

#[test]
fn the_bulkhead_layer_allocates_only_to_store_the_permit_or_to_refuse_a_request() {
    let permit = measure(|| {
        Request::new(()).extensions_mut().insert(std::sync::Arc::new(0));
    });
    let bulkhead = Bulkhead::builder(1).build();
    let layer = BulkheadLayer::new(bulkhead.clone());
    drop(bulkhead.try_acquire()); // allocates this thread's reference count in advance
    let (count, response) = allocations(&layer, Request::default());
    assert_eq!((count, response.status()), (permit.count_total, StatusCode::OK));

    let _running = bulkhead.try_acquire().unwrap();
    let (count, refused) = allocations(&layer, Request::default());
    assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert!(count <= allocations_of(&refused) + 2, "{count}");
}

#[tokio::test]
async fn the_timeout_layer_allocates_only_its_future_and_the_deadline_extension() {
    let layer = TimeoutLayer::new(Duration::from_mins(1));
    let deadline = measure(|| {
        Request::new(()).extensions_mut().insert(Deadline::within(Duration::MAX));
    });
    assert_eq!(allocations(&layer, Request::default()).0, deadline.count_total + 1);
}
