//! Reads and writes lines of text over a WebSocket. Every error is returned as the [`Close`] with
//! which the socket should end.

use std::time::Duration;

use axum::extract::ws::{CloseFrame, Message, Utf8Bytes, WebSocket};
use tokio::time::{sleep, timeout};
use tungstenite::Error;
use tungstenite::error::ProtocolError::ResetWithoutClosingHandshake;

use super::protocol::Close;
use crate::window::READ_TIMEOUT;

/// The time that a client gets to read the close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Wire {
    socket: WebSocket,
    /// The last frame received from the client. Its next unread line starts at `position`.
    frame: Utf8Bytes,
    position: usize,
}

impl Wire {
    pub(super) fn new(socket: WebSocket) -> Self {
        Self { socket, frame: Utf8Bytes::default(), position: 0 }
    }

    /// Returns the next line, or `None` for a control frame. This method is cancel safe.
    pub(super) async fn next_line(&mut self) -> Result<Option<String>, Close> {
        if self.position >= self.frame.len() {
            // Drop the finished frame first, so that the WebSocket can reuse its read buffer.
            self.frame = Utf8Bytes::default();
            self.position = 0;

            match self.socket.recv().await.ok_or(Close::GONE)?.map_err(reason)? {
                Message::Text(frame) => self.frame = frame,
                Message::Binary(_) => return Err(Close::BINARY),
                // The WebSocket library answers pings and close frames itself, on the next read.
                Message::Ping(_) | Message::Pong(_) | Message::Close(_) => return Ok(None),
            }
        }

        let line = self.peek_line().to_owned();
        self.position += line.len() + 1;
        Ok(Some(line))
    }

    /// Parses the next line of the current frame, without waiting for another frame. Consumes the
    /// line only if `parse` returns `Some`.
    pub(super) fn take_line_if<T>(&mut self, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let line = self.peek_line();
        let parsed = parse(line)?;
        self.position += line.len() + 1;
        Some(parsed)
    }

    pub(super) async fn send(&mut self, frame: impl Into<Utf8Bytes>) -> Result<(), Close> {
        let sent = timeout(READ_TIMEOUT, self.socket.send(Message::Text(frame.into()))).await;
        sent.map_err(|_| Close::SLOW)?.map_err(|_| Close::GONE)
    }

    pub(super) async fn close(mut self, close: Close) {
        if close == Close::GONE {
            return;
        }

        let frame = CloseFrame { code: close.code, reason: close.reason.into() };
        let handshake = async {
            self.socket.send(Message::Close(Some(frame))).await.ok()?;
            if !matches!(self.socket.recv().await, Some(Ok(Message::Close(_)))) {
                // The client has not confirmed the close, so give it time to read our frame.
                // Dropping a connection with unread input resets it, and the client could miss the
                // reason.
                sleep(CLOSE_TIMEOUT).await;
            }
            Some(())
        };
        let _ = timeout(CLOSE_TIMEOUT, handshake).await;
    }

    fn peek_line(&self) -> &str {
        let rest = self.frame.get(self.position..).unwrap_or_default();
        rest.split('\n').next().unwrap_or_default()
    }
}

fn reason(error: axum::Error) -> Close {
    match error.into_inner().downcast_ref() {
        Some(Error::Capacity(_)) => Close::TOO_LARGE,
        Some(Error::Io(_) | Error::Protocol(ResetWithoutClosingHandshake)) => Close::GONE,
        _ => Close::MALFORMED,
    }
}
