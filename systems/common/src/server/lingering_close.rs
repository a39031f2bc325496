//! Lingering close: closes a connection so that its client can read the last response.
//!
//! If a server closes a socket with unread input, such as a rejected upload, the kernel resets the
//! connection. The client then sees a broken pipe instead of a 413. So the server shuts down its
//! write half first, and discards the rest of the input ([RFC 9112, section
//! 9.6](https://www.rfc-editor.org/rfc/rfc9112#section-9.6)).

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// How long a client may keep sending after the server has begun to close the connection. nginx has
/// the same limit.
const MAX_TIME: Duration = Duration::from_secs(30);

/// How long a client can be silent before we assume that it has nothing more to send.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// The most bytes that are discarded per millisecond. This keeps a client that sends very fast from
/// occupying a thread that other clients need.
const CHUNK: usize = 32 << 10;

/// Closes the connection after the client has closed it, has paused for 2 s, or has sent for 30 s.
pub(super) async fn close(mut stream: TcpStream) {
    // Ignore an error here. If the connection is already broken, the first read below fails, too.
    let _ = stream.shutdown().await;

    let discard_all = async {
        while let Ok(Ok(())) = timeout(MAX_PAUSE, stream.readable()).await {
            match discard_chunk(&stream) {
                Ok(0) => return,
                Ok(_) => sleep(Duration::from_millis(1)).await,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
        }
    };
    let _ = timeout(MAX_TIME, discard_all).await;
}

/// Reads and discards one chunk. This is a separate, synchronous function so that the buffer is on
/// the stack, and a waiting connection does not hold a buffer.
#[expect(clippy::large_stack_arrays)]
fn discard_chunk(stream: &TcpStream) -> io::Result<usize> {
    stream.try_read(&mut [0; CHUNK])
}

/// A stream that is sent back to its owner when it is dropped. This is needed because hyper does
/// not return a stream after an upgrade.
pub(super) struct LentStream(Option<(TcpStream, oneshot::Sender<TcpStream>)>);

impl LentStream {
    pub(super) fn new(stream: TcpStream) -> (Self, oneshot::Receiver<TcpStream>) {
        let (owner, returned) = oneshot::channel();
        (Self(Some((stream, owner))), returned)
    }

    fn stream(&mut self) -> Pin<&mut TcpStream> {
        let (stream, _) = self.0.as_mut().expect("only `drop` takes the stream");
        Pin::new(stream)
    }
}

impl Drop for LentStream {
    fn drop(&mut self) {
        if let Some((stream, owner)) = self.0.take() {
            let _ = owner.send(stream);
        }
    }
}

impl AsyncRead for LentStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream().poll_read(cx, buffer)
    }
}

impl AsyncWrite for LentStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(cx)
    }
}
