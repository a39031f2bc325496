//! The connection of a Redis client. Pipelined commands run concurrently where that is safe, as
//! decided by `batch_size`.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use common::resp::Reply;
use futures_util::future::join_all;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::commands::Command;
use super::input::Input;
use super::session::Session;
use super::shares::{MAX_COST, Share};
use crate::error::Outcome;
use crate::node::Node;

/// How long a client can leave its replies unread before it is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of reply bytes that a connection keeps in its output buffer. Above this size,
/// the buffer is flushed at once, while the batch of commands still holds its permit.
const MAX_OUTPUT: usize = 32 << 10;

struct Connection {
    node: Arc<Node>,
    share: Arc<Share>,
    stream: TcpStream,
    session: Session,
    output: BytesMut,
}

/// Serves the commands of a client until it disconnects.
pub(crate) async fn serve(node: Arc<Node>, share: Arc<Share>, stream: TcpStream) -> io::Result<()> {
    let mut connection =
        Connection { node, share, stream, session: Session::default(), output: BytesMut::new() };
    let mut input = Input::default();

    loop {
        let (commands, error) = input.parse();
        connection.run(&commands).await?;

        if let Some(error) = error {
            return connection.close(error.to_owned()).await;
        }

        connection.flush().await?;
        if connection.session.has_quit {
            return Ok(());
        }

        if !commands.is_empty() {
            input.release();
        } else if let Err(failure) = input.reserve(&connection.share).await {
            return connection.close(failure.to_string()).await;
        } else if !input.read(&mut connection.stream).await? {
            return Ok(());
        }
    }
}

impl Connection {
    async fn run(&mut self, mut commands: &[Command]) -> io::Result<()> {
        while let [first, rest @ ..] = commands
            && !self.session.has_quit
        {
            if let Some(reply) = self.session.answer(first) {
                self.reply(reply).await?;
                commands = rest;
            } else {
                let (batch, rest) = commands.split_at(batch_size(commands));
                self.run_batch(batch).await?;
                commands = rest;
            }
        }
        Ok(())
    }

    /// Runs a batch of commands concurrently, and writes their replies.
    ///
    /// While the replies are written, the connection holds only the permit from this client's own
    /// `Share`. All commands have finished by then, so a client that does not read its replies
    /// cannot hold on to permits that other clients need.
    async fn run_batch(&mut self, batch: &[Command]) -> io::Result<()> {
        let permit = self.share.commands(batch.iter().map(Command::cost).sum()).await;
        let replies = if let Err(failure) = &permit {
            self.node.metrics.throttled.inc_by(batch.len() as u64);
            vec![Err(failure.clone()); batch.len()]
        } else {
            let levels = self.session.consistency;
            join_all(batch.iter().map(|command| command.run(&self.node, &self.share, levels))).await
        };

        for reply in replies {
            self.reply(reply).await?;
        }
        Ok(())
    }

    async fn reply(&mut self, reply: Outcome<Reply>) -> io::Result<()> {
        let reply = reply.unwrap_or_else(|failure| Reply::Error(failure.to_string()));
        reply.encode(self.session.resp3, &mut self.output);
        drop(reply);

        if self.output.len() > MAX_OUTPUT {
            self.flush().await?;
            // Replace the buffer to free its memory, because flushing keeps the capacity.
            self.output = BytesMut::new();
        }
        Ok(())
    }

    async fn close(mut self, error: String) -> io::Result<()> {
        self.reply(Ok(Reply::Error(error))).await?;
        self.flush().await
    }

    async fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            timeout(WRITE_TIMEOUT, self.stream.write_buf(&mut self.output)).await??;
        }
        Ok(())
    }
}

/// Returns how many commands from the start of the list can run concurrently. The batch ends before
/// the first command that:
///
/// * must run alone,
///
/// * would take the batch's total cost above [`MAX_COST`], or
///
/// * shares a key with an earlier command, if either of the two writes that key.
fn batch_size(commands: &[Command]) -> usize {
    let mut read = HashSet::new();
    let mut written = HashSet::new();
    let mut cost = 0;

    let end = commands.iter().position(|command| {
        let Some((keys, writes)) = command.keys() else { return true };
        cost += command.cost();
        let conflicts =
            keys.iter().any(|key| written.contains(key) || (writes && read.contains(key)));
        if writes { &mut written } else { &mut read }.extend(keys);
        conflicts || cost > MAX_COST
    });
    // If the first command must run alone, `end` is 0, and that command is a batch of its own.
    end.unwrap_or(commands.len()).max(1)
}
