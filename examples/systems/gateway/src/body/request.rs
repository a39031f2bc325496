//! Request bodies. The gateway can read their start before it chooses an upstream. The rest streams.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::EXPECT;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use crate::body::min_rate::MinRate;
use crate::body::upload_progress::UploadProgress;
use crate::protocol::headers;
use crate::protocol::problem::Problem;

/// How long the rest of an unused body is read.
const DISCARD_TIME: Duration = Duration::from_secs(5);
/// How many bytes of it are read.
const DISCARD_BYTES: usize = 32 << 20;

/// The body of a request to an upstream: the data that the client sends, or nothing.
///
/// If you drop it before its end, the rest is read in the background for a short time. Without this,
/// the connection would be reset while the client still sends, and the client would lose the
/// response that explains why, for example status 429.
#[derive(Debug, Default)]
pub(crate) struct RequestBody {
    buffered: VecDeque<Frame<Bytes>>,
    rest: Option<Box<Rest>>,
}

/// The part of a body that the gateway has not read yet.
#[derive(Debug)]
struct Rest {
    body: Incoming,
    upload: Arc<UploadProgress>,
    /// The number of bytes that the client may still send.
    room: u64,
    min_rate: Option<MinRate>,
    /// Whether the client waits for `100 Continue`, which reading the body would send.
    needs_permission: bool,
}

type Polled = Poll<Option<Result<Frame<Bytes>, Problem>>>;

impl RequestBody {
    /// Takes over the body of a client's request, which may have up to `room` bytes. Puts its [`UploadProgress`]
    /// into the extensions of the request.
    pub(crate) fn from_client(request: Request<Incoming>, room: u64) -> Request<Self> {
        let (mut parts, body) = request.into_parts();
        let rest = (!body.is_end_stream()).then(|| {
            let (upload, needs_permission) = (Arc::default(), parts.headers.contains_key(EXPECT));
            parts.extensions.insert(Arc::clone(&upload));
            Box::new(Rest { body, upload, room, min_rate: None, needs_permission })
        });
        Request::from_parts(parts, Self { buffered: VecDeque::new(), rest })
    }

    /// Returns whether the client has announced more bytes than it may send.
    pub(crate) fn is_too_large(&self) -> bool {
        self.rest.as_ref().is_some_and(|rest| rest.body.size_hint().lower() > rest.room)
    }

    /// Reads the whole body, or more than `size` bytes of it. The client must keep this pace until the end.
    pub(crate) async fn buffer(&mut self, size: usize, min_rate: MinRate) -> Result<(), Problem> {
        let Some(rest) = &mut self.rest else { return Ok(()) };
        rest.min_rate = Some(min_rate);
        // A copy, because each tiny frame could keep a large buffer of the connection alive.
        let mut data = Vec::new();
        while data.len() <= size {
            let Some(frame) = poll_fn(|cx| rest.poll_frame(cx)).await else {
                self.rest = None;
                break;
            };
            match frame?.into_data() {
                Ok(part) => data.extend_from_slice(&part),
                Err(trailers) => self.buffered.push_back(trailers),
            }
        }
        self.buffered.push_front(Frame::data(data.into()));
        Ok(())
    }
}

impl Rest {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        self.needs_permission = false;
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) else {
            self.upload.note_wait();
            if self.min_rate.as_mut().is_some_and(|min_rate| min_rate.is_late(cx)) {
                return Poll::Ready(Some(Err(self.upload.fail(Problem::RequestTimeout))));
            }
            return Poll::Pending;
        };
        self.upload.note_part();
        Poll::Ready(frame.map(|frame| self.accept(frame).map_err(|it| self.upload.fail(it))))
    }

    fn accept(&mut self, frame: hyper::Result<Frame<Bytes>>) -> Result<Frame<Bytes>, Problem> {
        let mut frame =
            frame.map_err(|_| Problem::BadRequest("The body of the request broke off."))?;
        // Some servers add trailers to the headers.
        if let Some(trailers) = frame.trailers_mut() {
            headers::remove_if(trailers, |name| headers::is_forged(name, false));
        }
        let size = frame.data_ref().map_or(0, Bytes::len);
        self.room = self.room.checked_sub(size as u64).ok_or(Problem::TooLarge)?;
        if let Some(min_rate) = &mut self.min_rate {
            min_rate.note_bytes(size);
        }
        Ok(frame)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Problem;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        match (self.buffered.pop_front(), &mut self.rest) {
            (None, Some(rest)) => rest.poll_frame(cx),
            (frame, _) => Poll::Ready(frame.map(Ok)),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.buffered.is_empty() && self.rest.as_ref().is_none_or(|rest| rest.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.rest.as_ref().map_or(Some(0), |rest| rest.body.size_hint().exact());
        // Trailers make the size unknown, because HTTP/1.1 needs chunks for them.
        let add = |sum: u64, frame: &Frame<Bytes>| sum.checked_add(frame.data_ref()?.len() as u64);
        let size = rest.and_then(|rest| self.buffered.iter().try_fold(rest, add));
        size.map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(rest) = self.rest.take()
            && !rest.body.is_end_stream()
            && !rest.needs_permission
            && rest.upload.problem().is_none()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(discard(rest.body));
        }
    }
}

/// Reads a body up to its end or one of the limits.
pub(crate) async fn discard(mut body: impl Body<Data = Bytes> + Unpin) {
    let mut read = 0;
    let end = Instant::now() + DISCARD_TIME;
    while read < DISCARD_BYTES
        && let Ok(Some(Ok(frame))) = timeout_at(end, body.frame()).await
    {
        read += frame.data_ref().map_or(0, Bytes::len);
    }
}
