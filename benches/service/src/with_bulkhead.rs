//! The bulkhead layers whose overhead this benchmark measures. Their concurrency limit is above the
//! number of connections, so they reject nothing.

use voussoir::breaker::Bulkhead;
use voussoir::tower::BulkheadLayer;

const LIMIT: u32 = 256;

pub(crate) fn plain() -> BulkheadLayer {
    BulkheadLayer::new(Bulkhead::builder(LIMIT).build())
}

pub(crate) fn by_key() -> BulkheadLayer {
    BulkheadLayer::by_key(Bulkhead::builder(LIMIT).build(), |request| {
        Some(request.headers.get("x-api-key")?.to_str().ok()?.into())
    })
}
