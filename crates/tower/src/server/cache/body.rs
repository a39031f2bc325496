//! A body that comes from the cache, or from the service and is then copied into the cache while it is sent.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;

use super::store::Insertion;

/// The largest frame of a stored body. A server may copy a frame and keep it for as long as its client reads nothing.
const FRAME_BYTES: usize = 64 << 10;

pin_project! {
    /// The body of a response through a [`CacheLayer`](crate::CacheLayer).
    pub struct CachedBody<B> {
        #[pin]
        inner: Option<B>,
        // The data, if there is no inner body.
        stored: Bytes,
        copy: Option<Box<BodyCopy>>,
    }
}

struct BodyCopy {
    data: Vec<u8>,
    content_length: Option<u64>,
    insertion: Insertion,
}

impl<B> CachedBody<B> {
    /// Returns the body of the service, or `None` if the data comes from the cache.
    pub fn get_ref(&self) -> Option<&B> {
        self.inner.as_ref()
    }

    pub(super) fn stored(data: Bytes) -> Self {
        Self { inner: None, stored: data, copy: None }
    }

    pub(super) fn copied(body: B, insertion: Option<Insertion>) -> Self
    where
        B: Body,
    {
        let copy = insertion.and_then(|insertion| {
            let content_length = insertion.response.content_length().or(body.size_hint().exact());
            Box::new(BodyCopy { data: Vec::new(), content_length, insertion })
                .append(&[], body.is_end_stream())
        });
        Self { copy, ..Self::from(body) }
    }

    pub(super) fn is_being_copied(&self) -> bool {
        self.copy.is_some()
    }
}

impl BodyCopy {
    /// Returns the copy if it needs more data. Servers do not poll a body again after its last byte, so the response
    /// is stored as soon as it is known to be complete.
    fn append(mut self: Box<Self>, data: &[u8], is_last: bool) -> Option<Box<Self>> {
        let length = (self.data.len() + data.len()) as u64;
        if !self.insertion.reserve(length.max(self.content_length.unwrap_or(0))) {
            return None;
        }
        self.data.extend_from_slice(data);
        if self.content_length.map_or(is_last, |expected| length == expected) {
            self.insertion.finish(self.data.into_boxed_slice().into());
            return None;
        }
        (!is_last).then_some(self)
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
        let Some(mut inner) = this.inner.as_pin_mut() else {
            let data = this.stored.split_to(this.stored.len().min(FRAME_BYTES));
            return Poll::Ready((!data.is_empty()).then(|| Ok(Frame::data(data))));
        };
        let frame = ready!(inner.as_mut().poll_frame(context));
        *this.copy = this.copy.take().and_then(|copy| match &frame {
            // An error or trailers end the copy.
            Some(frame) => copy.append(frame.as_ref().ok()?.data_ref()?, inner.is_end_stream()),
            None => copy.append(&[], true),
        });
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().map_or(self.stored.is_empty(), Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.as_ref().map_or(SizeHint::with_exact(self.stored.len() as u64), Body::size_hint)
    }
}

/// Passes a body on without storing it, so that routes with and without a cache can have the same type.
impl<B> From<B> for CachedBody<B> {
    fn from(body: B) -> Self {
        Self { inner: Some(body), ..Self::default() }
    }
}

impl<B> Default for CachedBody<B> {
    fn default() -> Self {
        Self::stored(Bytes::new())
    }
}

impl<B> fmt::Debug for CachedBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CachedBody").finish_non_exhaustive()
    }
}
