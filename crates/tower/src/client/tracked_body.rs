//! Response bodies that are watched to their end.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;
use voussoir_core::Outcome;

use crate::client::report::Report;

pin_project! {
    /// A response body that tells a load balancer or a circuit breaker how it ends.
    ///
    /// A body that breaks off, or whose trailers report an error, is a failure of its server. If you drop the body,
    /// or still read it after 250 ms, the request counts as a success.
    #[derive(Default)]
    pub struct TrackedBody<B> {
        #[pin]
        body: B,
        report: Option<Box<Report>>,
    }
}

impl<B> TrackedBody<B> {
    pub(crate) fn new(body: B, report: Option<Report>) -> Self {
        Self { body, report: report.map(Box::new) }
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
            Poll::Ready(Some(Err(_))) => report.on_failed_body(Outcome::Failure),
            // Servers and clients may stop reading here.
            Poll::Ready(Some(Ok(frame))) if frame.is_trailers() || this.body.is_end_stream() => {
                if let Some(trailers) = frame.trailers_ref() {
                    report.on_trailers(trailers);
                }
            }
            Poll::Ready(None) => {}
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
