use std::fmt;
use std::sync::Arc;

use http::Response;
use http::request::Parts;
use tower::Layer;
use voussoir_breaker::{Bulkhead, OwnedPermit, TokioSleep};
use voussoir_core::SystemClock;
use voussoir_core::internal::ReadClock;

use crate::gate::{Admission, Gate, Gated};
use crate::grpc;
use crate::refusal::{Refusal, RefusalReason};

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
/// let bulkhead = Bulkhead::builder(100).queue(50).max_wait(Duration::from_secs(1)).build()?;
/// let app: Router = Router::new()
///     .route("/report", get(|| async { "expensive" }))
///     .layer(BulkheadLayer::new(bulkhead));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// A request ends when the head of its response is ready, not its body.
pub struct BulkheadLayer<C = SystemClock> {
    bulkhead: Arc<Bulkhead<C>>,
}

impl<C> BulkheadLayer<C> {
    /// Protects a service with this bulkhead. Layers with the same bulkhead share its permits.
    pub fn new(bulkhead: impl Into<Arc<Bulkhead<C>>>) -> Self {
        Self { bulkhead: bulkhead.into() }
    }
}

impl<C, B, E> Gate<Response<B>, E> for BulkheadLayer<C>
where
    C: ReadClock + Send + Sync + 'static,
    B: Default,
{
    type Permit = OwnedPermit<Bulkhead<C>>;

    fn admit(&self, request: &Parts) -> Admission<Self::Permit, Result<Response<B>, E>> {
        let is_grpc = grpc::is_grpc(&request.headers);
        let refuse =
            move |_| Ok(Refusal::for_a_moment(RefusalReason::Overloaded).response(is_grpc));
        match self.bulkhead.take_or_wait() {
            Ok(Some(permit)) => return Admission::Admitted(permit.into_owned(&self.bulkhead)),
            Ok(None) => {}
            Err(error) => return Admission::Refused(refuse(error)),
        }
        let bulkhead = Arc::clone(&self.bulkhead);
        Admission::Waiting(Box::pin(async move {
            let permit = bulkhead.acquire_async(TokioSleep).await.map_err(refuse)?;
            Ok(permit.into_owned(&bulkhead))
        }))
    }

    fn finish(permit: Self::Permit, result: Result<Response<B>, E>) -> Result<Response<B>, E> {
        drop(permit);
        result
    }
}

impl<S, C> Layer<S> for BulkheadLayer<C> {
    type Service = Gated<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Gated::new(self.clone(), inner)
    }
}

impl<C> Clone for BulkheadLayer<C> {
    fn clone(&self) -> Self {
        Self { bulkhead: Arc::clone(&self.bulkhead) }
    }
}

impl<C: fmt::Debug> fmt::Debug for BulkheadLayer<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BulkheadLayer").field("bulkhead", &self.bulkhead).finish()
    }
}
