//! The layer that limits the number of running requests.

use std::task::{Context, Poll};

use http::{Request, Response};
use tower::util::Oneshot;
use tower::{Layer, Service};
use voussoir_breaker::Bulkhead;

use crate::grpc;
use crate::response_future::ResponseFuture;
use crate::server::refusal::{Refusal, RefusalReason};
use crate::service::Layered;

/// Limits how many requests a service handles at the same time. Answers the others with status 503.
///
/// ```
/// use std::time::Duration;
/// use axum::{Router, routing::get};
/// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::breaker::Bulkhead;
/// use voussoir::tower::BulkheadLayer;
///
/// // 100 requests at the same time. 50 others wait for up to a second.
/// let bulkhead = Bulkhead::builder(100).queue(50).max_wait(Duration::from_secs(1)).build();
/// let app: Router = Router::new()
///     .route("/report", get(|| async { "expensive" }))
///     .layer(BulkheadLayer::new(bulkhead));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// A request ends when the head of its response is ready, not its body.
///
/// A slow upload holds its permit while the handler reads it. So put a [`TimeoutLayer`](crate::TimeoutLayer) behind
/// this layer, and a [`RateLimitLayer`](crate::RateLimitLayer) in front of it.
#[derive(Clone, Debug)]
pub struct BulkheadLayer {
    bulkhead: Bulkhead,
}

impl BulkheadLayer {
    /// Protects a service with this bulkhead. Layers with clones of a bulkhead share its permits.
    pub fn new(bulkhead: Bulkhead) -> Self {
        Self { bulkhead }
    }
}

impl<S> Layer<S> for BulkheadLayer {
    type Service = Layered<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Layered { layer: self.clone(), inner }
    }
}

impl<S, A, B> Service<Request<A>> for Layered<BulkheadLayer, S>
where
    S: Service<Request<A>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send,
    A: Send + 'static,
    B: Default,
{
    type Response = Response<B>;
    type Error = S::Error;
    type Future = ResponseFuture<B, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let (bulkhead, service) = (self.layer.bulkhead.clone(), self.take_ready());
        ResponseFuture::new(async move {
            let Ok(_permit) = bulkhead.acquire_async().await else {
                let is_grpc = grpc::is_grpc(request.method(), request.version(), request.headers());
                return Ok(Refusal::for_a_moment(RefusalReason::Overloaded).response(is_grpc));
            };
            // A connection may have closed during the wait, so `Oneshot` checks again whether the service is ready.
            Oneshot::new(service, request).await
        })
    }
}
