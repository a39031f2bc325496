//! Response bodies that are watched to their end.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;
use voussoir_core::internal::Ending;

use crate::client::report::Report;

pin_project! {
    /// A response body that tells a load balancer or a circuit breaker how it ends.
    ///
    /// A body that breaks off, or whose trailers report an error, is a failure of its server. A body that ends, or
    /// that you drop, is a success.
    ///
    /// A stream must not hide that its server works, so a body that still runs 250 ms after the response headers
    /// also counts as a success. If it fails later, that counts too, and the load balancer takes the success back.
    /// A circuit breaker that waits for a success learns of it even if nobody reads the body.
    ///
    /// Servers cut off slow readers. If you have delayed the body by a second in all, its failure counts as
    /// [`Abandoned`](voussoir_core::Outcome::Abandoned).
    #[derive(Default)]
    pub struct TrackedBody<B> {
        #[pin]
        body: B,
        report: Option<Box<Report>>,
    }
}

impl<B> TrackedBody<B> {
    pub(crate) fn new(body: B, report: Option<Box<Report>>) -> Self {
        Self { body, report }
    }

    /// Returns the body of the client. Its end no longer matters.
    pub fn into_inner(self) -> B {
        self.body
    }
}

impl<B: Body> Body for TrackedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let mut this = self.project();
        let polled = this.body.as_mut().poll_frame(context);
        let Some(report) = this.report else { return polled };

        match &polled {
            Poll::Ready(None) => report.end(Ending::Response),
            Poll::Ready(Some(Err(_))) => report.end(Ending::Error),
            // Readers may stop after the last frame, without polling again.
            Poll::Ready(Some(Ok(frame))) if frame.is_trailers() || this.body.is_end_stream() => {
                match frame.trailers_ref() {
                    Some(trailers) => report.on_trailers(trailers),
                    None => report.end(Ending::Response),
                }
            }
            Poll::Pending | Poll::Ready(Some(Ok(_))) => {
                report.on_poll(polled.is_ready(), context);
                return polled;
            }
        }

        *this.report = None;
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<B: fmt::Debug> fmt::Debug for TrackedBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrackedBody").field("body", &self.body).finish_non_exhaustive()
    }
}
