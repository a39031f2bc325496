//! Request bodies that are recorded while they are sent, so that another attempt can send them again.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::Instant;
use tower::BoxError;

use crate::client::progress::RequestProgress;

/// The body of a request that may be sent several times.
///
/// It records the data while it sends them, up to a limit.
pub struct ReplayBody<A> {
    recording: Option<Arc<Mutex<Recording<A>>>>,
    /// The number of this body among those of the request.
    number: u32,
    /// The number of recorded frames that this attempt has sent.
    sent: usize,
}

/// The data that all attempts of a request share.
struct Recording<A> {
    /// The rest of the body. `None` after its end.
    rest: Option<Pin<Box<A>>>,
    frames: Vec<RecordedFrame>,
    /// The number of bytes that may still be recorded. `None` if the body is longer, or broken.
    room: Option<usize>,
    /// The number of bodies that were created.
    bodies: u32,
    /// The number of the body that reads the rest. `None` until the first one does.
    reader: Option<u32>,
    /// Whether the reader must wait for the decision whether another attempt follows.
    is_paused: bool,
    /// The task of the reader, which must end if another body becomes the reader.
    waker: Option<Waker>,
    progress: Arc<RequestProgress>,
}

#[derive(Clone)]
enum RecordedFrame {
    Data(Bytes),
    Trailers(HeaderMap),
}

/// Creates a [`ReplayBody`] for each attempt.
pub(crate) struct Recorder<A> {
    /// `None` if the body is empty.
    recording: Option<Arc<Mutex<Recording<A>>>>,
}

impl<A> Recorder<A> {
    /// Records up to `limit` bytes of a body.
    pub(crate) fn new(body: A, limit: usize, progress: &Arc<RequestProgress>) -> Self
    where
        A: Body,
    {
        let recording = (!body.is_end_stream()).then(|| {
            Arc::new(Mutex::new(Recording {
                rest: Some(Box::pin(body)),
                frames: Vec::new(),
                room: Some(limit),
                bodies: 0,
                reader: None,
                is_paused: false,
                waker: None,
                progress: Arc::clone(progress),
            }))
        });
        Self { recording }
    }

    /// Returns whether the whole body can be sent again. If so, keeps its rest for the next attempt: a client
    /// may still be sending a request that the server has answered.
    pub(crate) fn pause_for_retry(&self) -> bool {
        self.recording.as_ref().is_none_or(|recording| {
            let mut recording = recording.lock();
            recording.is_paused = recording.room.is_some();
            recording.is_paused
        })
    }

    /// Returns whether the running attempt has read all of the body, or none of it.
    pub(crate) fn can_hedge(&self) -> bool {
        self.recording.as_ref().is_none_or(|recording| {
            let recording = recording.lock();
            recording.room.is_some() && (recording.rest.is_none() || recording.reader.is_none())
        })
    }

    /// Returns the body for an attempt.
    pub(crate) fn next_body(&self, is_hedge: bool) -> ReplayBody<A> {
        let Some(shared) = &self.recording else { return ReplayBody::default() };
        let mut recording = shared.lock();
        recording.bodies += 1;
        let number = recording.bodies;
        if !is_hedge && recording.room.is_some() {
            recording.reader = (number > 1).then_some(number);
            recording.progress.update_upload(|upload| upload.is_stalled = false);
            recording.resume();
        }
        ReplayBody { recording: Some(Arc::clone(shared)), number, sent: 0 }
    }
}

/// There is no other attempt, so that the last one may send the rest of the body.
impl<A> Drop for Recorder<A> {
    fn drop(&mut self) {
        if let Some(recording) = &self.recording {
            recording.lock().resume();
        }
    }
}

impl<A> Recording<A> {
    fn resume(&mut self) {
        self.is_paused = false;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Returns whether this body lacks frames that another one has read or will read.
    fn is_incomplete(&self, number: u32) -> bool {
        self.reader.is_some_and(|reader| reader != number)
            && (self.rest.is_some() || self.room.is_none())
    }
}

impl<A> Recording<A>
where
    A: Body<Data = Bytes, Error: Into<BoxError>>,
{
    /// Reads the next frame from the body and records it.
    fn poll_next(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Some(rest) = &mut self.rest else { return Poll::Ready(None) };
        self.waker = Some(context.waker().clone());
        if self.is_paused {
            return Poll::Pending;
        }
        let polled = rest.as_mut().poll_frame(context);
        let is_stalled = matches!(polled, Poll::Pending | Poll::Ready(Some(Err(_))));
        self.progress.update_upload(|upload| {
            upload.is_stalled = is_stalled;
            if !is_stalled {
                upload.last_part = Some(Instant::now());
            }
        });

        let frame = match std::task::ready!(polled) {
            None => {
                self.rest = None;
                return Poll::Ready(None);
            }
            Some(Err(error)) => {
                self.room = None;
                return Poll::Ready(Some(Err(error.into())));
            }
            Some(Ok(frame)) => frame,
        };
        if rest.is_end_stream() {
            self.rest = None;
        }
        let (recorded, size) = match (frame.data_ref(), frame.trailers_ref()) {
            (Some(data), _) if !data.is_empty() => (RecordedFrame::Data(data.clone()), data.len()),
            (_, Some(trailers)) => (RecordedFrame::Trailers(trailers.clone()), 0),
            _ => return Poll::Ready(Some(Ok(frame))),
        };
        self.room = self.room.and_then(|room| room.checked_sub(size));
        if self.room.is_some() {
            self.frames.push(recorded);
        } else {
            self.frames = Vec::new();
            self.progress.update_upload(|upload| upload.is_long = true);
        }
        Poll::Ready(Some(Ok(frame)))
    }
}

impl<A> Body for ReplayBody<A>
where
    A: Body<Data = Bytes, Error: Into<BoxError>>,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        let Some(recording) = &this.recording else { return Poll::Ready(None) };
        let mut recording = recording.lock();
        if let Some(frame) = recording.frames.get(this.sent).cloned() {
            this.sent += 1;
            return Poll::Ready(Some(Ok(match frame {
                RecordedFrame::Data(data) => Frame::data(data),
                RecordedFrame::Trailers(trailers) => Frame::trailers(trailers),
            })));
        }
        if recording.is_incomplete(this.number) {
            let error = "the request was sent again before its body had been read";
            return Poll::Ready(Some(Err(error.into())));
        }
        recording.reader = Some(this.number);
        let frame = recording.poll_next(context);
        this.sent = recording.frames.len();
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.recording.as_ref().is_none_or(|recording| {
            let recording = recording.lock();
            recording.rest.is_none()
                && self.sent == recording.frames.len()
                && !recording.is_incomplete(self.number)
        })
    }

    fn size_hint(&self) -> SizeHint {
        let Some(recording) = &self.recording else { return SizeHint::with_exact(0) };
        let recording = recording.lock();
        let unsent = recording.frames.iter().skip(self.sent).map(|frame| match frame {
            RecordedFrame::Data(data) => data.len() as u64,
            RecordedFrame::Trailers(_) => 0,
        });
        let unsent: u64 = unsent.sum();
        let rest =
            recording.rest.as_ref().map_or(SizeHint::with_exact(0), http_body::Body::size_hint);
        let mut hint = SizeHint::new();
        hint.set_lower(unsent.saturating_add(rest.lower()));
        if let Some(upper) = rest.upper().and_then(|upper| upper.checked_add(unsent)) {
            hint.set_upper(upper);
        }
        hint
    }
}

/// An empty body, for requests without a [`PolicyLayer`](crate::PolicyLayer).
impl<A> Default for ReplayBody<A> {
    fn default() -> Self {
        Self { recording: None, number: 0, sent: 0 }
    }
}

impl<A> fmt::Debug for ReplayBody<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplayBody").field("sent", &self.sent).finish_non_exhaustive()
    }
}
