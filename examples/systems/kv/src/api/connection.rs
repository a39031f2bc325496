//! Connections of Redis clients. Commands that arrive together run at the same time, unless they use the
//! same keys.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use common::resp::{Parser, Reply};
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::commands::Command;
use crate::node::Node;
use super::session::Session;

/// How long a client may read nothing while replies wait for it.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of commands of one connection that run at the same time.
const MAX_CONCURRENT: usize = 64;

/// The number of bytes that a connection tries to read at once, to see many commands.
const MIN_INPUT: usize = 16 << 10;

/// The number of bytes after which a connection sends its replies.
const MAX_OUTPUT: usize = 1 << 20;

/// Answers the commands of a client until it leaves.
pub(crate) async fn serve(node: Arc<Node>, mut stream: TcpStream) -> io::Result<()> {
    let (mut input, mut output) = (BytesMut::new(), BytesMut::new());
    let (mut parser, mut session) = (Parser::default(), Session::default());
    loop {
        let mut commands = Vec::new();
        let error = parse(&mut parser, &mut input, &mut commands).err();
        let mut rest = &commands[..];
        while !rest.is_empty() && !session.has_quit {
            let replies = if let Some(reply) = session.answer(&rest[0]) {
                vec![reply]
            } else {
                // All of them end before the first reply is sent, so none holds a permit while the client reads.
                let batch = rest[..independent(rest)].iter();
                join_all(batch.map(|command| command.run(&node, session.consistency))).await
            };
            rest = &rest[replies.len()..];
            for reply in replies {
                let reply = reply.unwrap_or_else(|failure| Reply::Error(failure.to_string()));
                reply.encode(session.resp3, &mut output);
                if output.len() > MAX_OUTPUT {
                    send(&mut stream, &mut output).await?;
                }
            }
        }
        if let Some(error) = error {
            Reply::Error(error.to_owned()).encode(session.resp3, &mut output);
        }
        send(&mut stream, &mut output).await?;
        if error.is_some() || session.has_quit {
            return Ok(());
        }
        input.reserve(input.len().max(MIN_INPUT));
        if commands.len() < MAX_CONCURRENT && stream.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
    }
}

/// Moves the next complete commands from `input` to `commands`.
fn parse(
    parser: &mut Parser,
    input: &mut BytesMut,
    commands: &mut Vec<Command>,
) -> Result<(), &'static str> {
    while commands.len() < MAX_CONCURRENT
        && let Some(request) = parser.next_command(input)?
    {
        commands.push(Command::new(request));
    }
    Ok(())
}

async fn send(stream: &mut TcpStream, output: &mut BytesMut) -> io::Result<()> {
    while !output.is_empty() {
        timeout(WRITE_TIMEOUT, stream.write_buf(output)).await??;
    }
    Ok(())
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
