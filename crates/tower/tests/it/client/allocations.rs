//! Layers that must not allocate memory for each request.

use std::convert::Infallible;
use std::future::{Ready, ready};

use allocation_counter::measure;
use futures_util::FutureExt;
use http::{Request, Response};
use tower::util::ServiceFn;
use tower::{Layer, Service, service_fn};
use voussoir_breaker::Bulkhead;
use voussoir_tower::BulkheadLayer;

type Empty = fn(Request<()>) -> Ready<Result<Response<()>, Infallible>>;

fn service() -> ServiceFn<Empty> {
    service_fn(|_| ready(Ok(Response::new(()))))
}

/// Returns the number of allocations for 100 requests after the first one.
fn allocations(mut service: impl Service<Request<()>>) -> u64 {
    let mut send = || {
        let mut request = Request::new(());
        *request.uri_mut() = http::Uri::from_static("http://api.example/users");
        assert!(service.call(request).now_or_never().is_some_and(|result| result.is_ok()));
    };
    send();
    measure(|| (0..100).for_each(|_| send())).count_total
}

#[test]
fn a_bulkhead_does_not_allocate() {
    let layer = BulkheadLayer::new(Bulkhead::builder(10).build().unwrap());
    assert_eq!(allocations(layer.layer(service())), 0);
}
