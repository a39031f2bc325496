//! Backpressure: a sliding window, as in TCP, decides when a socket sends messages and pings.
//!
//! A client answers a ping only after it has read everything that was sent before the ping, so a
//! pong confirms those messages. A socket stops sending while too many bytes are unconfirmed. The
//! backlog of a slow client therefore stays in the database.

use std::time::Duration;

use tokio::time::Instant;

/// The time between the pings of a quiet socket.
pub(crate) const IDLE_PING: Duration = Duration::from_secs(25);

/// The time in which a client must read a frame, or answer a ping.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// The time between the pings of a busy socket. Pinging after every message instead would double
/// the traffic.
const BUSY_PING: Duration = Duration::from_millis(500);

const MAX_UNCONFIRMED_BYTES: usize = 32 * 1024;

pub(crate) struct Window {
    pinged_at: Instant,
    /// The number of bytes that the next pong will confirm, because they were sent before its ping.
    /// `None` if no pong is expected.
    before_ping: Option<usize>,
    after_ping: usize,
}

impl Window {
    pub(crate) fn new() -> Self {
        Self { pinged_at: Instant::now(), before_ping: None, after_ping: 0 }
    }

    pub(crate) fn has_capacity(&self) -> bool {
        self.before_ping.unwrap_or(0) + self.after_ping < MAX_UNCONFIRMED_BYTES
    }

    pub(crate) fn expects_pong(&self) -> bool {
        self.before_ping.is_some()
    }

    /// Returns the time for the next ping, or the deadline for the expected pong.
    pub(crate) fn deadline(&self) -> Instant {
        let wait = match self.after_ping {
            _ if self.expects_pong() => READ_TIMEOUT,
            0 => IDLE_PING,
            1..MAX_UNCONFIRMED_BYTES => BUSY_PING,
            _ => Duration::ZERO,
        };
        self.pinged_at + wait
    }

    pub(crate) fn record_frame(&mut self, bytes: usize) {
        self.after_ping += bytes;
    }

    pub(crate) fn record_ping(&mut self) {
        self.pinged_at = Instant::now();
        self.before_ping = Some(std::mem::take(&mut self.after_ping));
    }

    pub(crate) fn record_pong(&mut self) {
        self.before_ping = None;
    }
}
