//! The permit that a request shares with the work that it starts.

use std::sync::Arc;

use http::Extensions;
use voussoir_breaker::BulkheadPermit;

/// The permit of a request that a [`BulkheadLayer`](crate::BulkheadLayer) has admitted. It ends
/// with its last clone.
///
/// The layer stores it in the extensions of the request. When a client disconnects, the server
/// cancels the handler, but tasks and threads keep running. Move the permit into them, or the
/// client can start any amount of work.
///
/// ```
/// use axum::{Extension, Router, routing::get};
/// # mod voussoir { pub use voussoir_breaker as breaker; pub use voussoir_tower as tower; }
/// use voussoir::breaker::Bulkhead;
/// use voussoir::tower::{BulkheadLayer, RequestPermit};
///
/// # fn render_report() -> String { String::new() }
/// async fn report(Extension(permit): Extension<RequestPermit>) -> String {
///     let work = tokio::task::spawn_blocking(move || {
///         let _permit = permit;
///         render_report()
///     });
///     work.await.unwrap_or_default()
/// }
///
/// let app: Router = Router::new()
///     .route("/report", get(report))
///     .layer(BulkheadLayer::new(Bulkhead::builder(4).build()));
/// ```
///
/// Behind several of these layers, it holds the permits of all. A copy of the request or of its
/// extensions is a clone, too. So before you keep one beyond the work, remove the permit from it.
#[derive(Clone, Debug)]
#[must_use = "the permit ends when its last clone is dropped"]
pub struct RequestPermit {
    _permits: Arc<Permits>,
}

#[derive(Debug)]
struct Permits {
    _own: BulkheadPermit,
    /// The permits of earlier layers.
    _outer: Option<RequestPermit>,
}

impl RequestPermit {
    /// Adds a permit to those that a request already has, and returns a clone of them all.
    #[inline]
    pub(super) fn add_to(extensions: &mut Extensions, permit: BulkheadPermit) -> Self {
        let all = Self::new(permit, extensions.remove());
        extensions.insert(all.clone());
        all
    }

    #[inline]
    fn new(own: BulkheadPermit, outer: Option<Self>) -> Self {
        Self { _permits: Arc::new(Permits { _own: own, _outer: outer }) }
    }
}

/// Shares a permit that a handler has acquired itself.
impl From<BulkheadPermit> for RequestPermit {
    fn from(permit: BulkheadPermit) -> Self {
        Self::new(permit, None)
    }
}
