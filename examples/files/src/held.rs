//! Keeps permits until a response has left the memory. A body ends before a slow client has read its last bytes, so
//! the bytes themselves hold the permits.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::TryStreamExt;
use service::fair_bulkhead::Permits;

pub(crate) fn response(response: Response, permits: Permits) -> Response {
    let permits = Arc::new(permits);
    let hold = move |piece| bytes(piece, Arc::clone(&permits));
    response.map(|body| Body::from_stream(body.into_data_stream().map_ok(hold)))
}

pub(crate) fn bytes(bytes: Bytes, permits: Arc<Permits>) -> Bytes {
    Bytes::from_owner(Piece { bytes, _permits: permits })
}

struct Piece {
    bytes: Bytes,
    _permits: Arc<Permits>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
