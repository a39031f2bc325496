//! Request bodies. Unless its route streams them, the gateway reads a whole body before it chooses an upstream.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::EXPECT;
use http::{Request, Version};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use crate::body::budget::{Account, Charge, Priority, Resource};
use crate::body::min_rate::MinRate;
use crate::body::receive_window::{BROKE_OFF, Http2Body, ReceiveWindow};
use crate::body::spool::{BLOCK, End, SpoolReader, memory_for, spool};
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
pub(crate) struct RequestBody(Source);

#[derive(Debug, Default)]
enum Source {
    #[default]
    Empty,
    Client(Box<Upload>),
    Buffered(Box<Buffered>),
    Memory(Bytes),
}

/// A body that the client is sending.
#[derive(Debug)]
struct Upload {
    body: ClientBody,
    progress: Arc<UploadProgress>,
    received: u64,
    max_length: u64,
    memory: Arc<Charge>,
    is_reserved: bool,
    /// Whether the client is waiting for `100 Continue`, which reading the body would send.
    needs_permission: bool,
}

/// The body as hyper receives it. With HTTP/1.1, its unread data waits in the kernel.
#[derive(Debug)]
enum ClientBody {
    Http1(Incoming),
    Http2(Http2Body),
}

/// A body that has arrived completely.
#[derive(Debug)]
struct Buffered {
    spool: SpoolReader,
    progress: Arc<UploadProgress>,
    /// It also covers the copy that the policy keeps for retries.
    _memory: Arc<Charge>,
}

type Polled = Poll<Option<Result<Frame<Bytes>, Problem>>>;

impl RequestBody {
    /// Takes over the body of a client's request. Puts its [`UploadProgress`] into the extensions of the request.
    /// `window` returns the receive window of an HTTP/2 connection.
    pub(crate) fn from_client(
        request: Request<Incoming>,
        max_length: u64,
        account: &Account,
        window: impl FnOnce() -> Arc<ReceiveWindow>,
    ) -> Request<Self> {
        if request.body().is_end_stream() {
            return request.map(|_| Self::default());
        }

        let (mut parts, body) = request.into_parts();
        let body = match parts.version {
            Version::HTTP_2 => ClientBody::Http2(Http2Body::new(body, window(), account)),
            _ => ClientBody::Http1(body),
        };

        let upload = Upload {
            body,
            progress: Arc::default(),
            received: 0,
            max_length,
            memory: Arc::new(account.empty_charge(Resource::Memory)),
            is_reserved: false,
            needs_permission: parts.headers.contains_key(EXPECT),
        };

        parts.extensions.insert(Arc::clone(&upload.progress));
        Request::from_parts(parts, Self(Source::Client(Box::new(upload))))
    }

    /// Charges the memory for the body.
    pub(crate) fn reserve(&mut self) -> Result<(), Problem> {
        let Source::Client(upload) = &mut self.0 else { return Ok(()) };
        let length = upload.body.size_hint();
        upload.memory.add(memory_for(length.lower()), Priority::New)?;

        if let ClientBody::Http2(body) = &upload.body {
            body.reserve(length.upper().is_some_and(|length| length <= BLOCK as u64))?;
        }

        upload.is_reserved = true;
        Ok(())
    }

    /// Returns whether the client has announced more bytes than it may send.
    pub(crate) fn is_too_large(&self) -> bool {
        matches!(&self.0, Source::Client(upload) if upload.is_too_large())
    }

    /// Reads the whole body into memory and a temporary file.
    pub(crate) async fn buffer(&mut self, min_rate: MinRate) -> Result<(), Problem> {
        let Source::Client(upload) = &mut self.0 else { return Ok(()) };

        let buffered = Buffered {
            spool: upload.read_to_end(min_rate).await?,
            progress: Arc::clone(&upload.progress),
            _memory: Arc::clone(&upload.memory),
        };
        self.0 = Source::Buffered(Box::new(buffered));
        Ok(())
    }
}

impl From<Bytes> for RequestBody {
    fn from(data: Bytes) -> Self {
        Self(if data.is_empty() { Source::Empty } else { Source::Memory(data) })
    }
}

impl Upload {
    fn is_too_large(&self) -> bool {
        self.body.size_hint().lower() > self.max_length
    }

    async fn read_to_end(&mut self, mut min_rate: MinRate) -> Result<SpoolReader, Problem> {
        // A longer body would never fit, so the client should not try again.
        let capacity = self.memory.account().bound(Resource::Disk).saturating_add(BLOCK as u64);
        self.max_length = self.max_length.min(capacity - capacity % BLOCK as u64);
        if self.is_too_large() {
            return Err(Problem::TooLarge);
        }

        let (mut writer, reader) = spool(Arc::clone(&self.memory), None);
        while let Some(frame) = poll_fn(|cx| self.poll_in_time(cx, &mut min_rate)).await {
            let mut data = match frame?.into_data() {
                Ok(data) => data,
                Err(frame) => {
                    // The length stays unknown, because HTTP/1.1 needs chunks for trailers.
                    writer.finish(frame.into_trailers().map_or(End::Nothing, End::Trailers));
                    return Ok(reader);
                }
            };

            min_rate.note_bytes(data.len());
            writer.push(&mut data, false)?;
            while !data.is_empty() {
                writer.spill(u64::MAX).await?;
                writer.push(&mut data, false)?;
            }
        }

        writer.set_length(Some(self.received));
        writer.finish(End::Nothing);
        Ok(reader)
    }

    fn poll_in_time(&mut self, cx: &mut Context<'_>, min_rate: &mut MinRate) -> Polled {
        match self.poll_frame(cx) {
            Poll::Pending if min_rate.is_late(cx) => {
                Poll::Ready(Some(Err(self.progress.fail(Problem::RequestTimeout))))
            }
            polled => polled,
        }
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        self.needs_permission = false;
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) else {
            self.progress.note_wait();
            return Poll::Pending;
        };

        self.progress.note_part();
        Poll::Ready(frame.map(|frame| self.accept(frame).map_err(|it| self.progress.fail(it))))
    }

    fn accept(&mut self, frame: Result<Frame<Bytes>, Problem>) -> Result<Frame<Bytes>, Problem> {
        let mut frame = frame?;

        if let Some(trailers) = frame.trailers_mut() {
            // Some servers add trailers to the headers.
            headers::remove_if(trailers, |name| headers::is_forged(name, false));
            self.memory.add(headers::memory(trailers), Priority::Running)?;
        }

        self.received = self.received.saturating_add(frame.data_ref().map_or(0, Bytes::len) as u64);
        if self.received > self.max_length {
            return Err(Problem::TooLarge);
        }

        self.memory.grow_to(memory_for(self.received))?;
        Ok(frame)
    }

    /// Returns whether the client is probably still sending, and the gateway can afford to read the rest.
    fn is_worth_discarding(&self) -> bool {
        !self.body.is_end_stream()
            && !self.needs_permission
            && (self.is_reserved || matches!(self.body, ClientBody::Http1(_)))
            && !matches!(
                self.progress.problem(),
                Some(Problem::RequestTimeout | Problem::BadRequest(_))
            )
    }
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = Problem;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        match self.get_mut() {
            Self::Http1(body) => Pin::new(body).poll_frame(cx).map_err(|_| BROKE_OFF),
            Self::Http2(body) => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Http1(body) => body.size_hint(),
            Self::Http2(body) => body.size_hint(),
        }
    }
}

impl Buffered {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        let frame = ready!(Pin::new(&mut self.spool).poll_frame(cx));
        // The timeout for the response begins when the upstream has taken the last part.
        self.progress.note_part();

        Poll::Ready(frame).map_err(|error| {
            let problem = error.downcast_ref().copied();
            self.progress.fail(problem.unwrap_or(Problem::DiskFailed(std::io::ErrorKind::Other)))
        })
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Problem;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        match &mut self.0 {
            Source::Empty => Poll::Ready(None),
            Source::Client(upload) => upload.poll_frame(cx),
            Source::Buffered(buffered) => buffered.poll_frame(cx),
            Source::Memory(data) => {
                let frame = Frame::data(std::mem::take(data));
                self.0 = Source::Empty;
                Poll::Ready(Some(Ok(frame)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Source::Empty => true,
            Source::Client(upload) => upload.body.is_end_stream(),
            Source::Buffered(buffered) => buffered.spool.is_end_stream(),
            Source::Memory(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Source::Empty => SizeHint::with_exact(0),
            Source::Client(upload) => upload.body.size_hint(),
            Source::Buffered(buffered) => buffered.spool.size_hint(),
            Source::Memory(data) => SizeHint::with_exact(data.len() as u64),
        }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Source::Client(mut upload) = std::mem::take(&mut self.0)
            && upload.is_worth_discarding()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move {
                discard(&mut upload.body).await;
                drop(upload);
            });
        }
    }
}

/// Reads and drops a body, up to its end or one of the limits.
pub(crate) async fn discard(mut body: impl Body<Data = Bytes> + Unpin) {
    let mut read = 0;
    let end = Instant::now() + DISCARD_TIME;
    while read < DISCARD_BYTES
        && let Ok(Some(Ok(frame))) = timeout_at(end, body.frame()).await
    {
        read += frame.data_ref().map_or(0, Bytes::len);
    }
}
