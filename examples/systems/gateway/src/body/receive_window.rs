//! Bounds the memory that the unread uploads of one HTTP/2 connection keep alive.
//!
//! Flow control bounds only their data. But h2 queues each frame as a slice of its read buffer, so a frame of 256 bytes
//! between other frames keeps 16 kB alive. An upload can therefore hold all that the connection has received since it was
//! last read to its end, and that is what the client is charged for.
//!
//! If that grows too large, the gateway copies the frames, which frees the buffers. It does not always do so, because
//! taking a frame also lets the client send another one, and that would defeat backpressure.

use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;

use crate::body::budget::{Account, Charge, Resource, attach};
use crate::protocol::problem::Problem;

/// The data that a client may send on one stream before the gateway asks for it, as in nginx.
pub(crate) const STREAM: u32 = 64 << 10;

/// The maximum number of concurrent requests on a connection. RFC 9113 §6.5.2 recommends at least this many.
pub(crate) const STREAMS: u32 = 100;

/// The window of a connection. With less, uploads that wait for a server could starve the one that it reads (deadlock).
pub(crate) const CONNECTION: u32 = STREAMS * STREAM;

/// The memory for the full window of a stream, with the headers of its frames. Each upload is charged for it.
pub(super) const FULL_STREAM: u64 = STREAM as u64 / 8 * 9;

/// The memory that h2 allows for the bookkeeping of tiny frames: for each, and for a whole connection.
const FRAME: u64 = 256;
const ALL_FRAMES: u64 = CONNECTION as u64 / 2;

/// About as many of the smallest frames fit into the bytes of one window.
const FRAMES_PER_WINDOW: u64 = 6000;

/// The most that unread uploads may keep alive beyond their charges.
const MAX_EXCESS: u64 = 4 << 20;

/// The number of received bytes between two checks.
const CHECK_INTERVAL: u64 = 32 << 10;

/// A shorter frame is always copied when it is read, because the connection to a server queues frames, too.
const SMALL_FRAME: usize = 8 << 10;

pub(super) const BROKE_OFF: Problem = Problem::BadRequest("The request body ended prematurely.");

type Polled = Poll<Option<Result<Frame<Bytes>, Problem>>>;

/// The active uploads of one connection. It exists as long as they do.
#[derive(Debug)]
pub(crate) struct ReceiveWindow {
    /// The number of bytes that the connection has received.
    received: AtomicU64,
    uploads: Mutex<Vec<Weak<Mutex<Queue>>>>,
    /// The part of [`ALL_FRAMES`] that was charged at admission.
    reserved: Charge,
    excess: Mutex<Option<Charge>>,
}

impl ReceiveWindow {
    pub(crate) fn new(account: &Account) -> Self {
        Self {
            received: 0.into(),
            uploads: Mutex::default(),
            reserved: account.empty_charge(Resource::Memory),
            excess: Mutex::default(),
        }
    }

    /// Records bytes that were read from the connection's socket.
    pub(crate) fn note_read(&self, bytes: u64) {
        let before = self.received.fetch_add(bytes, Relaxed);
        let received = before + bytes;
        if received / CHECK_INTERVAL == before / CHECK_INTERVAL {
            return;
        }

        let uploads: Vec<_> = self.uploads.lock().iter().filter_map(Weak::upgrade).collect();
        let oldest = uploads.iter().map(|upload| upload.lock().emptied_at).min();
        let held = received - oldest.unwrap_or(received);
        let excess = held.saturating_sub(FULL_STREAM * uploads.len() as u64);

        let mut charge = self.excess.lock();
        *charge = None;
        if (1..=MAX_EXCESS).contains(&excess) {
            let frames = ALL_FRAMES - self.reserved.bytes();
            *charge = self.reserved.account().charge_optional(excess + frames);
        }
        if excess > 0 && charge.is_none() {
            for upload in uploads {
                upload.lock().copy_frames(received);
            }
        }
    }
}

/// The body of a request over HTTP/2.
#[derive(Debug)]
pub(super) struct Http2Body {
    queue: Arc<Mutex<Queue>>,
    window: Arc<ReceiveWindow>,
}

/// The unread parts of a body, in order.
#[derive(Debug)]
struct Queue {
    copy: Vec<u8>,
    copy_memory: Charge,
    /// The trailers or the error at which the copying has ended.
    last: Option<Result<Frame<Bytes>, Problem>>,
    rest: Option<Incoming>,
    /// The number of bytes that the connection had received when h2 last had no frame of this body.
    emptied_at: u64,
    reader: Waker,
}

impl Http2Body {
    pub(super) fn new(body: Incoming, window: Arc<ReceiveWindow>, account: &Account) -> Self {
        let queue = Arc::new(Mutex::new(Queue {
            copy: Vec::new(),
            copy_memory: account.empty_charge(Resource::Memory),
            last: None,
            rest: Some(body),
            emptied_at: 0,
            reader: Waker::noop().clone(),
        }));
        Self { queue, window }
    }

    /// Begins to watch the body of an admitted request, and charges the connection for its frames.
    pub(super) fn reserve(&self) -> Result<(), Problem> {
        let ReceiveWindow { received, uploads, reserved, .. } = &*self.window;
        let frames = self.size_hint().upper().unwrap_or(u64::MAX).min(FRAMES_PER_WINDOW);
        reserved.grow_to((reserved.bytes() + FRAME * frames).min(ALL_FRAMES))?;

        // Nobody has counted the bytes around the frames that have already arrived.
        self.queue.lock().copy_frames(received.load(Relaxed));

        let mut uploads = uploads.lock();
        uploads.retain(|upload| upload.strong_count() > 0);
        uploads.push(Arc::downgrade(&self.queue));

        Ok(())
    }
}

impl Queue {
    /// Takes all frames from h2. If the client has no memory for them, the body ends with an error.
    fn copy_frames(&mut self, received: u64) {
        // h2 keeps only the waker of the last poll.
        let mut cx = Context::from_waker(&self.reader);

        while let Some(rest) = &mut self.rest
            && let Poll::Ready(frame) = Pin::new(rest).poll_frame(&mut cx)
        {
            self.last = match frame.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => {
                    // The capacity of a `Vec` doubles. The charge of the upload covers one window.
                    let capacity =
                        2 * (self.copy.len() + data.len()).saturating_sub(STREAM as usize) as u64;
                    let Err(problem) = self.copy_memory.grow_to(capacity) else {
                        self.copy.extend_from_slice(&data);
                        continue;
                    };
                    Some(Err(problem))
                }
                Some(Ok(Err(trailers))) => Some(Ok(trailers)),
                Some(Err(_)) => Some(Err(BROKE_OFF)),
                None => None,
            };
            self.rest = None;
            self.reader.wake_by_ref();
        }
        self.emptied_at = received;
    }

    fn take_copy(&mut self) -> Bytes {
        let empty = self.copy_memory.account().empty_charge(Resource::Memory);
        attach(mem::take(&mut self.copy).into(), mem::replace(&mut self.copy_memory, empty))
    }
}

impl Body for Http2Body {
    type Data = Bytes;
    type Error = Problem;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let mut queue = self.queue.lock();
        if !queue.copy.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(queue.take_copy()))));
        }
        let Some(rest) = &mut queue.rest else { return Poll::Ready(queue.last.take()) };

        let polled = Pin::new(rest).poll_frame(cx);
        if polled.is_pending() {
            queue.emptied_at = self.window.received.load(Relaxed);
            queue.reader.clone_from(cx.waker());
        }

        let detach =
            |data: Bytes| if data.len() < SMALL_FRAME { data.to_vec().into() } else { data };
        polled.map_ok(|frame| frame.map_data(detach)).map_err(|_| BROKE_OFF)
    }

    fn is_end_stream(&self) -> bool {
        let Queue { copy, last, rest, .. } = &*self.queue.lock();
        copy.is_empty() && last.is_none() && rest.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let Queue { copy, last, rest, .. } = &*self.queue.lock();
        let later = rest.as_ref().map_or(last.is_none().then_some(0), |it| it.size_hint().exact());
        let length = later.and_then(|later| later.checked_add(copy.len() as u64));
        length.map(SizeHint::with_exact).unwrap_or_default()
    }
}
