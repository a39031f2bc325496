//! Keeps the HTTP/2 connections of one client from delaying other clients.
//!
//! Compressed headers take far longer to decode than to receive, and no rate limit applies before
//! they are decoded. So hundreds of connections with large headers would make each round of the
//! runtime last hundreds of milliseconds.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::task::AbortOnDropHandle;

use crate::body::budget::{Account, BYTES_PER_TURN};

/// A stream whose reads take turns with the other work of its client. Writes never wait.
pub(super) struct FairInput<S> {
    stream: S,
    account: Account,
    /// The bytes that were read in this turn.
    bytes: usize,
    next_turn: Option<AbortOnDropHandle<()>>,
}

impl<S> FairInput<S> {
    pub(super) fn new(stream: S, account: Account) -> Self {
        Self { stream, account, bytes: 0, next_turn: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FairInput<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(next_turn) = &mut self.next_turn {
            let _ = ready!(Pin::new(next_turn).poll(cx));
            self.next_turn = None;
        }

        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;

        self.bytes += buffer.filled().len() - before;
        if self.bytes >= BYTES_PER_TURN {
            // h2 stops reading while it cannot write.
            self.next_turn = Some(self.account.spawn_wait_for_turn());
            self.bytes = 0;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FairInput<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, copy, repeat, sink};
    use tokio_util::io::InspectWriter;

    use super::*;
    use crate::body::budget::tests::{Progress, account, assert_may_pause, assert_takes_turns};

    #[tokio::test]
    async fn no_byte_is_lost_between_two_turns() {
        for length in [0, 1, BYTES_PER_TURN - 1, BYTES_PER_TURN, 3 * BYTES_PER_TURN + 1] {
            let sent: Vec<_> = (0..length).map(|index| (index % 251) as u8).collect();
            let mut received = Vec::new();
            FairInput::new(&*sent, account()).read_to_end(&mut received).await.unwrap();
            assert!(received == sent, "{length} bytes");
        }
    }

    #[tokio::test]
    async fn more_connections_get_a_client_no_more_of_the_cpu() {
        assert_takes_turns(read_forever).await;
    }

    #[tokio::test]
    async fn a_connection_that_stops_reading_blocks_no_other() {
        assert_may_pause(read_forever).await;
    }

    async fn read_forever(account: Account, progress: Progress) {
        let mut to = InspectWriter::new(sink(), |data| progress.add(data));
        copy(&mut FairInput::new(repeat(0), account), &mut to).await.unwrap();
    }
}
