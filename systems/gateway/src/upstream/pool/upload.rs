//! Request bodies on their way to an HTTP/2 server.
//!
//! hyper sends a body in a task of its own, which keeps running after the response was dropped.
//! That task holds both the server's stream and the client's, and h2 does not reset a stream while
//! anything holds it. A bidirectional call whose client has stopped reading would thus hang
//! forever, and keep one of the server's workers.
//!
//! Making the body fail would not be enough, because hyper does not poll a body while it waits for
//! the server to read. So we cancel the whole task. To find the right task, we rely on the order of
//! hyper's steps: it first polls a new body in the connection's task, and the next task that it
//! spawns belongs to the same request.

use std::cell::Cell;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};

use http::Request;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::rt::Executor;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::connector;

tokio::task_local! {
    /// The token of the body that a connection's task has just polled.
    static JUST_POLLED: Cell<Option<CancellationToken>>;
}

/// A handle to the upload of a request body. Dropping it cancels the upload.
#[derive(Debug)]
pub(super) struct UploadHandle {
    has_begun: Arc<AtomicBool>,
    guard: DropGuard,
}

impl UploadHandle {
    /// Returns a handle to the upload of `request`, or `None` if it has no body from a client.
    pub(super) fn watch(request: &mut Request<connector::Body>) -> Option<Self> {
        let connector::Body::Left(body) = request.body_mut() else { return None };
        if body.is_end_stream() {
            return None;
        }

        let has_begun = Arc::new(AtomicBool::new(false));
        let token = CancellationToken::new();
        let upload = Self { has_begun: Arc::clone(&has_begun), guard: token.clone().drop_guard() };

        *body = WatchedBody { body: mem::take(body), has_begun, token }.boxed_unsync();
        Some(upload)
    }

    /// Returns whether hyper has read a part of the body.
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun.load(Relaxed)
    }

    /// Lets the upload continue without this handle.
    pub(super) fn detach(self) {
        self.guard.disarm();
    }
}

/// An executor for hyper that lets each [`UploadHandle`] cancel the task that sends its body.
#[derive(Clone, Copy, Debug)]
pub(super) struct UploadExecutor;

impl UploadExecutor {
    /// Runs a connection that uses this executor.
    pub(super) fn spawn_connection(connection: impl Future<Output: Send> + Send + 'static) {
        tokio::spawn(JUST_POLLED.scope(Cell::new(None), connection));
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for UploadExecutor {
    fn execute(&self, task: F) {
        if let Ok(Some(token)) = JUST_POLLED.try_with(Cell::take) {
            tokio::spawn(token.run_until_cancelled_owned(task));
        } else {
            tokio::spawn(task);
        }
    }
}

struct WatchedBody<B> {
    body: B,
    has_begun: Arc<AtomicBool>,
    token: CancellationToken,
}

impl<B: Body + Unpin> Body for WatchedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let _ = JUST_POLLED.try_with(|token| token.set(Some(self.token.clone())));

        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if matches!(polled, Poll::Ready(Some(Ok(_)))) {
            self.has_begun.store(true, Relaxed);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
