//! A queue for the unread bytes of one body: the newest in memory, and older ones in a temporary file.
//!
//! The writer appends to a block in memory. If that is full, the writer can wait for the reader, or *spill* the block to
//! the file. The reader takes the blocks of the file first, and then whatever is in memory. Blocks of the file are reused,
//! so the file is only as large as the reader has ever been behind.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::{fmt, mem};

use bytes::{Buf, Bytes};
use futures_util::future::{BoxFuture, FutureExt};
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tower::BoxError;

use crate::body::budget::{Charge, Resource, attach};
use crate::body::temp_file::TempFile;
use crate::protocol::problem::Problem;

/// The size of a block. A body up to this size never touches the disk.
pub(crate) const BLOCK: usize = 64 << 10;

/// Returns the memory for a body of this length. Besides the block in the spool, hyper holds about one on the side that
/// reads and two on the side that writes.
pub(crate) fn memory_for(length: u64) -> u64 {
    4 * length.min(BLOCK as u64)
}

/// Creates a spool. `memory` grows with its content. `length` is that of the whole body, if it is known.
pub(crate) fn spool(memory: Arc<Charge>, length: Option<u64>) -> (SpoolWriter, SpoolReader) {
    let state = Mutex::new(State { length, ..State::default() });
    let shared = Arc::new(Shared { state, memory, has_read: Notify::new() });

    let writer = SpoolWriter { shared: Arc::clone(&shared), file_length: 0, has_ended: false };
    (writer, SpoolReader { shared, loading: None })
}

struct Shared {
    state: Mutex<State>,
    memory: Arc<Charge>,
    has_read: Notify,
}

#[derive(Default)]
struct State {
    file: Option<TempFile>,
    /// The offsets of the unread blocks in the file, the oldest first.
    spilled: VecDeque<u64>,
    /// The offsets of the blocks that have been read.
    free: Vec<u64>,
    /// A copy, because a frame of one byte can keep a whole buffer of its connection alive.
    newest: Vec<u8>,
    end: End,
    length: Option<u64>,
    bytes_read: u64,
    reader: Option<Waker>,
}

/// What follows the data.
#[derive(Debug, Default)]
pub(crate) enum End {
    #[default]
    Unknown,
    Nothing,
    Trailers(HeaderMap),
    Error(BoxError),
}

/// The writing half of a spool.
pub(crate) struct SpoolWriter {
    shared: Arc<Shared>,
    file_length: u64,
    has_ended: bool,
}

impl SpoolWriter {
    /// Moves as much of `data` into memory as fits there. `is_last` says that the body ends with it, because a server
    /// does not poll a body again after its announced length.
    pub(crate) fn push(&mut self, data: &mut Bytes, is_last: bool) -> Result<(), Problem> {
        // Only the reader can change the length meanwhile, and it only shortens it.
        let length = self.shared.state.lock().newest.len();
        let count = data.len().min(BLOCK - length);
        self.shared.memory.grow_to(memory_for((length + count) as u64))?;
        self.has_ended = is_last && count == data.len();

        self.change(|state| {
            let newest = &mut state.newest;
            if count > newest.capacity() - newest.len() {
                // Doubles the capacity, but not beyond a block.
                newest.reserve_exact(newest.len().clamp(count, BLOCK - newest.len()));
            }
            newest.extend_from_slice(&data[..count]);
            if self.has_ended {
                state.end = End::Nothing;
            }
        });

        data.advance(count);
        Ok(())
    }

    /// Moves the block in memory to the file, if it is full. After an error, the block is still in memory.
    pub(crate) async fn spill(&mut self, max_file_length: u64) -> Result<(), Problem> {
        let file = {
            let state = self.shared.state.lock();
            if state.newest.len() < BLOCK {
                return Ok(());
            }
            if state.free.is_empty() && self.file_length + BLOCK as u64 > max_file_length {
                return Err(Problem::TooManyBytes);
            }
            state.file.clone()
        };
        let file = match file {
            Some(file) => file,
            None => TempFile::create(self.shared.memory.account()).await?,
        };

        let (block, offset) = {
            let mut state = self.shared.state.lock();
            state.file.get_or_insert_with(|| file.clone());
            if state.newest.len() < BLOCK {
                return Ok(());
            }
            (Bytes::from(mem::take(&mut state.newest)), state.free.pop())
        };

        let offset = offset.unwrap_or(self.file_length);
        let written = file.write(offset, block.clone()).await;
        // A write that has timed out may still happen, and would then destroy another block.
        if written.is_ok() || matches!(written, Err(Problem::DiskFailed(_))) {
            self.file_length = self.file_length.max(offset + BLOCK as u64);
        }

        self.change(|state| match written {
            Ok(()) => state.spilled.push_back(offset),
            Err(_) => state.newest = block.into(),
        });
        written
    }

    /// Waits until the reader has taken data. It can also return for data that was taken earlier.
    pub(crate) async fn until_read(&self) {
        self.shared.has_read.notified().await;
    }

    /// Returns the number of bytes that the reader has taken.
    pub(crate) fn bytes_read(&self) -> u64 {
        self.shared.state.lock().bytes_read
    }

    pub(crate) fn file_length(&self) -> u64 {
        self.file_length
    }

    /// Returns the most disk space that the client can ever hold.
    pub(crate) fn disk_bound(&self) -> u64 {
        self.shared.memory.account().bound(Resource::Disk)
    }

    /// Sets the length of the whole body.
    pub(crate) fn set_length(&self, length: Option<u64>) {
        self.shared.state.lock().length = length;
    }

    /// Ends the body, unless it has ended.
    pub(crate) fn finish(&mut self, end: End) {
        if !mem::replace(&mut self.has_ended, true) {
            self.change(|state| state.end = end);
        }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.shared.state.lock();
        change(&mut state);
        let reader = state.reader.take();
        drop(state);

        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

/// A body that was canceled must never look complete.
impl Drop for SpoolWriter {
    fn drop(&mut self) {
        if !self.has_ended {
            self.finish(End::Error("the body was canceled".into()));
        }
    }
}

/// The reading half of a spool.
pub(crate) struct SpoolReader {
    shared: Arc<Shared>,
    /// The offset and the future content of the block that is being read from the file.
    loading: Option<(u64, BoxFuture<'static, Result<Bytes, Problem>>)>,
}

type Polled = Poll<Option<Result<Frame<Bytes>, BoxError>>>;

impl SpoolReader {
    /// Returns the error that follows the unread data.
    pub(crate) fn take_error(self) -> Option<BoxError> {
        match mem::take(&mut self.shared.state.lock().end) {
            End::Error(error) => Some(error),
            _ => None,
        }
    }

    fn deliver(&self, state: &mut State, data: Bytes) -> Frame<Bytes> {
        state.bytes_read += data.len() as u64;
        Frame::data(attach(data, Arc::clone(&self.shared.memory)))
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Polled {
        loop {
            if let Some((offset, block)) = &mut self.loading {
                let block = ready!(block.poll_unpin(cx));
                let mut state = self.shared.state.lock();
                state.free.push(*offset);
                self.loading = None;
                return Poll::Ready(Some(Ok(self.deliver(&mut state, block?))));
            }

            let mut state = self.shared.state.lock();
            if let (Some(offset), Some(file)) = (state.spilled.pop_front(), &state.file) {
                self.loading = Some((offset, file.clone().read(offset, BLOCK).boxed()));
                continue;
            }
            if !state.newest.is_empty() {
                let data = mem::take(&mut state.newest).into();
                return Poll::Ready(Some(Ok(self.deliver(&mut state, data))));
            }

            return match mem::replace(&mut state.end, End::Nothing) {
                End::Nothing => Poll::Ready(None),
                End::Trailers(trailers) => Poll::Ready(Some(Ok(Frame::trailers(trailers)))),
                End::Error(error) => Poll::Ready(Some(Err(error))),
                End::Unknown => {
                    state.end = End::Unknown;
                    state.reader = Some(cx.waker().clone());
                    Poll::Pending
                }
            };
        }
    }
}

impl Body for SpoolReader {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let frame = ready!(self.poll_next(cx));
        self.shared.has_read.notify_one();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let state = self.shared.state.lock();
        let is_empty =
            self.loading.is_none() && state.spilled.is_empty() && state.newest.is_empty();
        is_empty && matches!(state.end, End::Nothing)
    }

    fn size_hint(&self) -> SizeHint {
        let state = self.shared.state.lock();
        let left = state.length.map(|length| length.saturating_sub(state.bytes_read));
        left.map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl fmt::Debug for SpoolReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpoolReader").finish_non_exhaustive()
    }
}
