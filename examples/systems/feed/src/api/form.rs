//! Reads the form of an upload with little memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axum::BoxError;
use axum::body::Body;
use axum::extract::multipart::{Field, MultipartError};
use axum::extract::{FromRequest, Multipart, Request};
use futures_util::{StreamExt, stream};
use http::StatusCode;

use crate::error::{FeedError, Result};

pub(super) const MAX_UPLOAD: usize = 40 << 20;

/// Has room for several reads from the connection.
const MAX_BACKLOG: usize = 2 << 20;

/// The number of bytes that have arrived since the last piece of the file.
///
/// While the parser waits for a boundary or for the end of a header, it keeps all bytes, and searches them again
/// after each read.
#[derive(Clone, Default)]
pub(super) struct Backlog(Arc<AtomicUsize>);

impl Backlog {
    /// Returns a form that fails when the backlog is too large.
    pub(super) async fn watch(self, request: Request) -> Result<Multipart> {
        let (head, body) = request.into_parts();

        // The parser reads for as long as anything is ready, and only then looks at it. So there is a pause before each chunk,
        // or a fast upload would look like a backlog, and before the end, or the parser would miss a first boundary.
        let chunks = stream::unfold(body.into_data_stream(), |mut chunks| async {
            tokio::task::yield_now().await;
            Some((chunks.next().await?, chunks))
        });
        let body = Body::from_stream(chunks.map(move |chunk| {
            let chunk = chunk?;
            if self.0.fetch_add(chunk.len(), Relaxed) > MAX_BACKLOG {
                return Err(BoxError::from("too much data outside of the file"));
            }
            Ok(chunk)
        }));
        let form = Multipart::from_request(Request::from_parts(head, body), &()).await;
        form.map_err(|error| unreadable(error.status(), &error.body_text()))
    }

    pub(super) fn clear(&self) {
        self.0.store(0, Relaxed);
    }
}

/// Reads at least `length` bytes, or the whole field if it is shorter.
pub(super) async fn read_start(field: &mut Field<'_>, length: usize) -> Result<Vec<u8>> {
    let mut start = Vec::new();
    while start.len() < length
        && let Some(chunk) = field.chunk().await?
    {
        start.extend_from_slice(&chunk);
    }
    Ok(start)
}

impl From<MultipartError> for FeedError {
    fn from(error: MultipartError) -> Self {
        // axum blames the server for a body that breaks off.
        let status = Some(error.status()).filter(StatusCode::is_client_error);
        unreadable(status.unwrap_or(StatusCode::BAD_REQUEST), &error.body_text())
    }
}

fn unreadable(status: StatusCode, reason: &str) -> FeedError {
    let expected = format!("a form with a `file` of at most {} MiB", MAX_UPLOAD >> 20);
    FeedError::Unreadable(
        status,
        format!("The upload is not valid ({reason}): expected {expected}."),
    )
}
