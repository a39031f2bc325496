//! Detects clients that violate HTTP/2.
//!
//! hyper answers a malformed request with `RST_STREAM`, and does not report it. So this module reads the error codes in
//! the frames that the gateway sends (RFC 9113 §4.1 and §7).

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use h2::Reason;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const HEADER_LEN: usize = 9;
const RST_STREAM: u8 = 3;
const GOAWAY: u8 = 7;

/// The codes that blame the other side.
const VIOLATIONS: [Reason; 6] = [
    Reason::PROTOCOL_ERROR,
    Reason::FLOW_CONTROL_ERROR,
    Reason::STREAM_CLOSED,
    Reason::FRAME_SIZE_ERROR,
    Reason::COMPRESSION_ERROR,
    Reason::ENHANCE_YOUR_CALM,
];

/// The stream of an HTTP/2 connection, which calls `report` for each violation.
pub(super) struct WatchedStream<S, F> {
    stream: S,
    frames: Frames,
    report: F,
}

/// The position in the frames that are written.
#[derive(Default)]
struct Frames {
    /// The start of the current frame, which is long enough for the error code of `GOAWAY`.
    start: [u8; HEADER_LEN + 8],
    /// The number of bytes of the current frame that have passed.
    passed: usize,
}

impl<S, F> WatchedStream<S, F> {
    pub(super) fn new(stream: S, report: F) -> Self {
        Self { stream, frames: Frames::default(), report }
    }
}

impl Frames {
    fn scan(&mut self, mut bytes: &[u8], report: &impl Fn(Reason)) {
        while !bytes.is_empty() {
            let end = if self.passed < HEADER_LEN { HEADER_LEN } else { self.frame_len() };
            let (part, rest) = bytes.split_at(bytes.len().min(end - self.passed));
            for (to, byte) in self.start.iter_mut().skip(self.passed).zip(part) {
                *to = *byte;
            }
            self.passed += part.len();
            bytes = rest;

            if self.passed >= HEADER_LEN && self.passed == self.frame_len() {
                if let Some(code) = self.error_code().filter(|code| VIOLATIONS.contains(code)) {
                    report(code);
                }
                self.passed = 0;
            }
        }
    }

    fn frame_len(&self) -> usize {
        let [high, middle, low, ..] = self.start;
        HEADER_LEN + u32::from_be_bytes([0, high, middle, low]) as usize
    }

    fn error_code(&self) -> Option<Reason> {
        let offset = match self.start[3] {
            RST_STREAM => HEADER_LEN,
            GOAWAY => HEADER_LEN + 4,
            _ => return None,
        };
        Some(u32::from_be_bytes(*self.start[offset..].first_chunk()?).into())
    }
}

impl<S: AsyncRead + Unpin, F: Unpin> AsyncRead for WatchedStream<S, F> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin, F: Fn(Reason) + Unpin> AsyncWrite for WatchedStream<S, F> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, frames, report } = self.get_mut();
        let written = ready!(Pin::new(stream).poll_write(cx, bytes))?;
        frames.scan(&bytes[..written], report);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, frames, report } = self.get_mut();
        let written = ready!(Pin::new(stream).poll_write_vectored(cx, slices))?;

        let mut left = written;
        for slice in slices {
            let part = &slice[..slice.len().min(left)];
            frames.scan(part, report);
            left -= part.len();
        }
        Poll::Ready(Ok(written))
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
