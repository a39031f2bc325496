//! Connections of Redis clients. Commands that arrive together run at the same time, unless they use the
//! same keys.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use futures_util::{Stream, StreamExt, stream};
use service::resp::{Reply, next_command};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::commands::{Command, Session};
use crate::node::Node;

/// The number of commands of one connection that run at the same time, and of keys of one command.
const MAX_CONCURRENT: usize = 64;

/// The number of bytes that a connection tries to read at once, to see many commands.
const MIN_INPUT: usize = 16 << 10;

/// The number of bytes after which a connection sends its replies.
const MAX_OUTPUT: usize = 1 << 20;

/// Answers the commands of a client until it leaves.
pub(crate) async fn serve(node: Arc<Node>, mut stream: TcpStream) -> io::Result<()> {
    let (mut input, mut output) = (BytesMut::new(), BytesMut::new());
    let mut session = Session::default();
    loop {
        let (mut commands, mut error) = (Vec::new(), None);
        while commands.len() < MAX_CONCURRENT {
            match next_command(&mut input) {
                Ok(Some(request)) => commands.push(Command::new(request)),
                Ok(None) => break,
                Err(text) => {
                    error = Some(Reply::Error(text.to_owned()));
                    break;
                }
            }
        }
        let mut rest = &commands[..];
        while let [first, ..] = rest {
            if let Some(reply) = first.configure(&mut session) {
                reply.encode(session.resp3, &mut output);
                rest = &rest[1..];
                continue;
            }
            let (batch, later) = rest.split_at(independent(rest));
            let replies = batch.iter().map(|command| command.run(&node, session));
            let mut replies = in_order(replies.collect());
            while let Some(reply) = replies.next().await {
                reply.encode(session.resp3, &mut output);
                if output.len() > MAX_OUTPUT {
                    stream.write_all_buf(&mut output).await?;
                }
            }
            rest = later;
        }
        if let Some(error) = &error {
            error.encode(session.resp3, &mut output);
        }
        stream.write_all_buf(&mut output).await?;
        let quit = commands.last().is_some_and(|command| command.name == "QUIT");
        if error.is_some() || quit {
            return Ok(());
        }
        input.reserve(input.len().max(MIN_INPUT));
        if commands.len() < MAX_CONCURRENT && stream.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
    }
}

/// Runs some of the futures at the same time, and returns their results in order.
pub(crate) fn in_order<F: Future>(futures: Vec<F>) -> impl Stream<Item = F::Output> + Unpin {
    stream::iter(futures).buffered(MAX_CONCURRENT)
}

/// Returns how many of the commands can run at the same time: none of them writes a key of another one.
fn independent(commands: &[Command]) -> usize {
    let (mut read, mut written) = (HashSet::new(), HashSet::new());
    let conflict = commands.iter().position(|command| {
        let Some((keys, writes)) = command.keys() else { return true };
        let conflicts =
            keys.iter().any(|key| written.contains(key) || (writes && read.contains(key)));
        if writes { &mut written } else { &mut read }.extend(keys);
        conflicts
    });
    // A command that must run alone is the first one at some point.
    conflict.unwrap_or(commands.len()).max(1)
}
