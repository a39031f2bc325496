//! The input buffer of a client's connection. To limit memory use, the node reads the rest of a
//! large command only after it has acquired a permit from that client's `Share`.

use std::io;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use common::resp::Parser;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};

use super::commands::Command;
use super::shares::Share;
use crate::error::Outcome;

/// The maximum number of commands that a connection parses before it runs them.
const MAX_COMMANDS: usize = 64;

/// The maximum size of one read. A command of at least this length counts as large.
const CHUNK: usize = 32 << 10;

/// The length at which a command counts as huge, and needs a second permit. A `SET` stays below
/// this length, even with the longest allowed key and value.
const HUGE: usize = 2 << 20;

/// The time in which the rest of a large command must arrive.
const LARGE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Input {
    buffer: BytesMut,
    parser: Parser,
    /// The permit for the large command that is being read, and the deadline for its remaining
    /// bytes.
    large: Option<(OwnedSemaphorePermit, Instant)>,
    huge: Option<OwnedSemaphorePermit>,
}

impl Input {
    /// Takes the next complete commands. Also returns the error if invalid input follows them.
    pub(super) fn parse(&mut self) -> (Vec<Command>, Option<&'static str>) {
        let mut commands = Vec::new();
        while commands.len() < MAX_COMMANDS {
            match self.parser.next_command(&mut self.buffer) {
                Ok(Some(request)) => commands.push(Command::new(request)),
                Ok(None) => break,
                Err(error) => return (commands, Some(error)),
            }
        }

        if self.large.is_some() && !commands.is_empty() {
            // Copy the unparsed bytes into a new buffer, to free the memory that the large command
            // took.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        (commands, None)
    }

    /// Releases the permits for large input. Call it after the commands have run.
    pub(super) fn release(&mut self) {
        self.large = None;
        self.huge = None;
    }

    /// Acquires the permits that are needed to read more of an incomplete command, if it has become
    /// large or huge.
    pub(super) async fn reserve(&mut self, share: &Share) -> Outcome<()> {
        if self.buffer.len() >= CHUNK && self.large.is_none() {
            self.large = Some((share.large_input().await?, Instant::now() + LARGE_TIMEOUT));
        }
        if self.buffer.len() >= HUGE && self.huge.is_none() {
            self.huge = Some(share.huge_input().await?);
        }
        Ok(())
    }

    /// Reads more bytes. Returns `false` if the client has disconnected.
    pub(super) async fn read(&mut self, stream: &mut TcpStream) -> io::Result<bool> {
        self.buffer.reserve(CHUNK);
        let mut space = (&mut self.buffer).limit(CHUNK);
        let read = stream.read_buf(&mut space);

        let count = match &self.large {
            Some((_, deadline)) => timeout_at(*deadline, read).await??,
            None => read.await?,
        };
        Ok(count > 0)
    }
}
