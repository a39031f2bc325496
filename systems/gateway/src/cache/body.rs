//! A body that comes from the cache, or from the service and is then copied into the cache while it
//! is sent.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, mem};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;
use tokio::task::coop::consume_budget;
use tokio::time::timeout;

use super::store::{Budget, Insertion};

/// A stored body is sent in frames of at most this size. That limits the memory for a slow client,
/// because the HTTP server may copy a frame, and keep the copy until the client has read it.
const FRAME_BYTES: usize = 64 << 10;

pin_project! {
    /// A response body whose data comes from either the cache or the service.
    pub(crate) struct CachedBody<B: Body> {
        // The data that comes first: all of a stored body, or the part that was read ahead.
        data: Bytes,
        // The service's body. `None` for a stored body, or if reading ahead moved it to `rest`.
        #[pin]
        inner: Option<B>,
        rest: Option<Box<Rest<B>>>,
        copy: BodyCopy,
    }
}

/// The remainder of a body whose beginning the cache has read ahead of its client.
struct Rest<B: Body> {
    /// The error or the trailers that have ended the reading.
    last: Option<Result<Frame<Bytes>, B::Error>>,
    has_ended: bool,
    /// Counts the data that was read ahead toward the memory limit, until it has been passed on.
    budget: Option<Budget>,
    body: Pin<Box<CachedBody<B>>>,
}

#[derive(Default)]
enum BodyCopy {
    #[default]
    None,
    Growing(Box<PartialCopy>),
    Stored,
}

struct PartialCopy {
    data: Vec<u8>,
    content_length: Option<u64>,
    insertion: Insertion,
}

impl<B: Body> CachedBody<B> {
    /// Returns the service's original body, or `None` if the data comes from the cache.
    pub(crate) fn get_ref(&self) -> Option<&B> {
        self.rest.as_ref().map_or(self.inner.as_ref(), |rest| rest.body.get_ref())
    }

    pub(super) fn stored(data: Bytes) -> Self {
        Self { data, inner: None, rest: None, copy: BodyCopy::None }
    }

    pub(super) fn copied(body: B, insertion: Option<Insertion>) -> Self {
        let copy = insertion.map(|insertion| {
            let content_length = insertion.response.content_length().or(body.size_hint().exact());
            Box::new(PartialCopy { data: Vec::new(), content_length, insertion })
                .append(&[], body.is_end_stream())
        });

        Self { copy: copy.unwrap_or_default(), ..Self::from(body) }
    }

    pub(super) fn is_being_copied(&self) -> bool {
        matches!(self.copy(), BodyCopy::Growing(_))
    }

    pub(super) fn was_stored(&self) -> bool {
        matches!(self.copy(), BodyCopy::Stored)
    }

    /// Returns whether the body failed while it was read ahead.
    pub(super) fn has_failed(&self) -> bool {
        self.rest.as_ref().is_some_and(|rest| matches!(rest.last, Some(Err(_))))
    }

    fn copy(&self) -> &BodyCopy {
        self.rest.as_ref().map_or(&self.copy, |rest| &rest.body.copy)
    }
}

impl<B: Body<Data = Bytes>> CachedBody<B> {
    /// Reads the body into the cache for at most `time`, and returns a body that has the same
    /// content.
    pub(super) async fn read_ahead(self, time: Duration, mut budget: Budget) -> Self {
        let mut rest = Rest { last: None, has_ended: false, budget: None, body: Box::pin(self) };
        let mut data = Vec::new();

        let read = async {
            while rest.body.is_being_copied() {
                match poll_fn(|context| rest.body.as_mut().poll_frame(context)).await {
                    Some(Ok(frame)) => match frame.into_data() {
                        Ok(chunk) => data.extend_from_slice(&chunk),
                        Err(trailers) => rest.last = Some(Ok(trailers)),
                    },
                    Some(Err(error)) => rest.last = Some(Err(error)),
                    None => rest.has_ended = true,
                }
                if !budget.reserve(data.len() as u64) {
                    break;
                }
                // Yield to tokio now and then, so that the timeout can fire even if the body is
                // always ready.
                consume_budget().await;
            }
        };
        let _ = timeout(time, pin!(read)).await;

        rest.budget = Some(budget);
        Self { rest: Some(Box::new(rest)), ..Self::stored(data.into_boxed_slice().into()) }
    }
}

impl PartialCopy {
    /// Adds `data` to the copy, and stores the response as soon as it is known to be complete. We
    /// cannot wait for the end of the stream, because a server may stop polling after the last
    /// byte.
    fn append(mut self: Box<Self>, data: &[u8], is_last: bool) -> BodyCopy {
        let length = (self.data.len() + data.len()) as u64;
        if !self.insertion.budget.reserve(length.max(self.content_length.unwrap_or(0))) {
            return BodyCopy::None;
        }

        self.data.extend_from_slice(data);
        if self.content_length.map_or(is_last, |expected| length == expected) {
            self.insertion.finish(self.data.into_boxed_slice().into());
            return BodyCopy::Stored;
        }

        if is_last { BodyCopy::None } else { BodyCopy::Growing(self) }
    }
}

impl<B: Body<Data = Bytes>> Body for CachedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.project();
        if !this.data.is_empty() {
            let data = this.data.split_to(this.data.len().min(FRAME_BYTES));
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }

        if let Some(rest) = this.rest {
            // Let go of the read-ahead buffer before giving its budget back. `data` is empty by
            // now, but even an empty `Bytes` can keep its buffer alive.
            *this.data = Bytes::new();
            rest.budget = None;
            return match rest.last.take() {
                None if !rest.has_ended => rest.body.as_mut().poll_frame(context),
                last => Poll::Ready(last),
            };
        }

        let Some(mut inner) = this.inner.as_pin_mut() else { return Poll::Ready(None) };

        let frame = ready!(inner.as_mut().poll_frame(context));
        *this.copy = match (mem::take(this.copy), &frame) {
            (BodyCopy::Growing(copy), None) => copy.append(&[], true),
            (BodyCopy::Growing(copy), Some(frame)) => {
                // Discard the copy if this frame is an error or trailers, which we cannot cache.
                let data = frame.as_ref().ok().and_then(Frame::data_ref);
                data.map_or(BodyCopy::None, |data| copy.append(data, inner.is_end_stream()))
            }
            (ended, _) => ended,
        };
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let has_ended = match &self.rest {
            Some(rest) => rest.last.is_none() && (rest.has_ended || rest.body.is_end_stream()),
            None => self.inner.as_ref().is_none_or(Body::is_end_stream),
        };
        self.data.is_empty() && has_ended
    }

    fn size_hint(&self) -> SizeHint {
        let later = self.get_ref().map_or(SizeHint::with_exact(0), Body::size_hint);
        let data = self.data.len() as u64;

        let mut hint = SizeHint::new();
        hint.set_lower(later.lower().saturating_add(data));
        if let Some(upper) = later.upper() {
            hint.set_upper(upper.saturating_add(data));
        }
        hint
    }
}

/// Wraps a body without caching it, so that cached and uncached routes can have the same body type.
impl<B: Body> From<B> for CachedBody<B> {
    fn from(body: B) -> Self {
        Self { inner: Some(body), ..Self::default() }
    }
}

impl<B: Body> Default for CachedBody<B> {
    fn default() -> Self {
        Self::stored(Bytes::new())
    }
}

impl<B: Body> fmt::Debug for CachedBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CachedBody").finish_non_exhaustive()
    }
}
