//! Keeps a slot until a response has left the memory. A body ends before a slow client has read its last bytes, so
//! the bytes themselves hold the slot.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::TryStreamExt;

use crate::limits::Slot;

pub(crate) fn response(response: Response, slot: Slot) -> Response {
    let slot = Arc::new(slot);
    let hold = move |piece| bytes(piece, Arc::clone(&slot));
    response.map(|body| Body::from_stream(body.into_data_stream().map_ok(hold)))
}

pub(crate) fn bytes(bytes: Bytes, slot: Arc<Slot>) -> Bytes {
    Bytes::from_owner(Piece { bytes, _slot: slot })
}

struct Piece {
    bytes: Bytes,
    _slot: Arc<Slot>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
