use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;

pin_project! {
    /// A response body that tells a load balancer when it ends.
    ///
    /// A load balancer counts a request as running until its body has ended.
    pub struct TrackedBody<B> {
        #[pin]
        body: B,
        on_end: Option<OnEnd>,
    }
}

/// Called once with the end of a body. Not called if the body is dropped before.
type OnEnd = Box<dyn FnOnce(BodyEnd) + Send + Sync>;

/// How a body ended.
pub(crate) enum BodyEnd {
    /// All data and trailers arrived.
    Complete,
    /// The connection broke.
    Broken,
}

impl<B> TrackedBody<B> {
    /// Calls `on_end` when the body ends.
    pub(crate) fn new(body: B, on_end: impl FnOnce(BodyEnd) + Send + Sync + 'static) -> Self {
        Self { body, on_end: Some(Box::new(on_end)) }
    }

    /// Returns the body of the client.
    pub fn get_ref(&self) -> &B {
        &self.body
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
        let frame = ready!(this.body.as_mut().poll_frame(context));
        let end = match &frame {
            None => Some(BodyEnd::Complete),
            Some(Err(_)) => Some(BodyEnd::Broken),
            // Servers and clients may stop reading here.
            Some(Ok(frame)) => {
                (frame.is_trailers() || this.body.is_end_stream()).then_some(BodyEnd::Complete)
            }
        };
        if let Some(end) = end
            && let Some(on_end) = this.on_end.take()
        {
            on_end(end);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<B: Default> Default for TrackedBody<B> {
    fn default() -> Self {
        Self { body: B::default(), on_end: None }
    }
}

impl<B: fmt::Debug> fmt::Debug for TrackedBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrackedBody").field("body", &self.body).finish_non_exhaustive()
    }
}
