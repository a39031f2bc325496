//! A body that the layer can read into memory, and still pass on in full.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame, SizeHint};
use tower::BoxError;

use crate::server::refusal::RefusalReason;

type NextFrame = Option<Result<Frame<Bytes>, BoxError>>;

/// The request and response body type of an [`IdempotencyLayer`](crate::IdempotencyLayer). It
/// yields the original body's data, which the layer may already have read into memory.
#[derive(Debug)]
pub struct BufferedBody<B> {
    data: BytesMut,
    /// The trailers or the error that followed `data`.
    end: NextFrame,
    unread: Option<Pin<Box<B>>>,
}

impl<B> BufferedBody<B> {
    pub(super) fn new(body: B) -> Self {
        Self { unread: Some(Box::pin(body)), ..Self::default() }
    }

    pub(super) fn stored(data: &[u8]) -> Self {
        Self { data: data.into(), end: None, unread: None }
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>>> BufferedBody<B> {
    /// Returns all data, or an error as soon as it is known to exceed `limit`.
    pub(super) async fn read(&mut self, limit: usize) -> Result<&[u8], RefusalReason> {
        while self.size_hint().lower() <= limit as u64 {
            match poll_fn(|context| self.poll_unread(context)).await {
                Some(Ok(frame)) if frame.is_data() => self.data.extend(frame.into_data()),
                end => {
                    (self.end, self.unread) = (end, None);
                    let is_whole = !matches!(self.end, Some(Err(_)));
                    return is_whole.then_some(&*self.data).ok_or(RefusalReason::BodyIncomplete);
                }
            }
        }

        Err(RefusalReason::BodyTooLarge)
    }

    fn poll_unread(&mut self, context: &mut Context<'_>) -> Poll<NextFrame> {
        let Some(unread) = &mut self.unread else { return Poll::Ready(self.end.take()) };
        unread.as_mut().poll_frame(context).map_err(Into::into)
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>>> Body for BufferedBody<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<NextFrame> {
        if self.data.is_empty() {
            return self.poll_unread(context);
        }
        Poll::Ready(Some(Ok(Frame::data(self.data.split().freeze()))))
    }

    fn is_end_stream(&self) -> bool {
        self.data.is_empty() && self.end.is_none() && self.unread.iter().all(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let read = self.data.len() as u64;
        let mut hint = match (&self.unread, &self.end) {
            (Some(unread), _) => unread.size_hint(),
            // The body ends with an error, so give no exact length. The receiver would stop reading
            // at that length, miss the error, and treat the truncated data as complete.
            (None, Some(Err(_))) => SizeHint::new(),
            (None, _) => SizeHint::with_exact(0),
        };

        if let Some(upper) = hint.upper() {
            hint.set_upper(upper.saturating_add(read));
        }
        hint.set_lower(hint.lower().saturating_add(read));
        hint
    }
}

impl<B> Default for BufferedBody<B> {
    fn default() -> Self {
        Self::stored(&[])
    }
}
