//! The connection of a Redis client, and the commands that clients send when they connect.

use std::io;

use bytes::{Bytes, BytesMut};
use common::Shutdown;
use common::resp::{Parser, Reply};
use futures_util::{StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, tcp::ReadHalf};

use crate::throttle::Throttle;

/// The maximum length of a command.
const MAX_INPUT: usize = 16 << 10;

/// The number of commands that wait for Redis together. Many callers can share a connection, and none of them
/// should wait for the timeouts of the others.
const MAX_CONCURRENT: usize = 256;

/// A command, or the last reply of the connection.
type Received = Result<Vec<Bytes>, Reply>;

/// Answers the commands of a client until it leaves, or until the shutdown begins.
pub(crate) async fn serve(
    mut socket: TcpStream,
    throttle: &Throttle,
    shutdown: &Shutdown,
) -> io::Result<()> {
    let ((reader, mut writer), mut output) = (socket.split(), BytesMut::new());
    let commands = stream::unfold(Some((reader, BytesMut::new())), |open| async {
        let (mut reader, mut input) = open?;
        let received = receive(&mut reader, &mut input).await?;
        let open = received.is_ok().then_some((reader, input));
        Some((received, open))
    });
    let replies = commands.take_until(shutdown.draining.cancelled()).map(|received| async {
        match received {
            Ok(command) => run(&command, throttle).await,
            Err(last_reply) => last_reply,
        }
    });
    let mut replies = replies.buffered(MAX_CONCURRENT).ready_chunks(MAX_CONCURRENT).boxed();
    while let Some(replies) = replies.next().await {
        for reply in replies {
            // Only the reply to `HELLO 3` differs between the versions of the protocol.
            let resp3 =
                matches!(&reply, Reply::Map(it) if it.contains(&("proto", Reply::Integer(3))));
            reply.encode(resp3, &mut output);
        }
        writer.write_all_buf(&mut output).await?;
    }
    Ok(())
}

/// Waits for the next command. Returns `None` if the client has left.
async fn receive(reader: &mut ReadHalf<'_>, input: &mut BytesMut) -> Option<Received> {
    let mut parser = Parser::default();
    let last_reply = loop {
        match parser.next_command(input) {
            Ok(Some(command)) if command[0].eq_ignore_ascii_case(b"QUIT") => break Reply::OK,
            // The following commands must not count, because the client takes them for failed.
            Ok(Some(command)) if command[0].eq_ignore_ascii_case(b"MULTI") => {
                break error("MULTI is not supported: expected a pipeline without a transaction");
            }
            Ok(Some(command)) => return Some(Ok(command)),
            Ok(None) if input.len() < MAX_INPUT => {}
            _ => break error("Protocol error: expected an array of strings, with at most 16 KiB"),
        }
        let room = MAX_INPUT - input.len();
        input.reserve(room);
        reader.take(room as u64).read_buf(input).await.ok().filter(|length| *length > 0)?;
    };
    Some(Err(last_reply))
}

async fn run(command: &[Bytes], throttle: &Throttle) -> Reply {
    let name = String::from_utf8_lossy(&command[0]).to_ascii_uppercase();
    match (&*name, &command[1..]) {
        ("CL.THROTTLE", arguments) => throttle.run(arguments).await.unwrap_or_else(error),
        ("DEL", keys @ [_, ..]) => throttle.remove(keys).await.unwrap_or_else(error),
        ("PING", []) => Reply::Simple("PONG"),
        ("PING" | "ECHO", [text]) => Reply::Bulk(text.clone()),
        ("HELLO", arguments) => Reply::Map(vec![
            ("server", Reply::text("voussoir-limiter")),
            ("version", Reply::text(env!("CARGO_PKG_VERSION"))),
            (
                "proto",
                Reply::Integer(if arguments.first().is_some_and(|it| it == "3") { 3 } else { 2 }),
            ),
        ]),
        ("INFO", _) => Reply::text("loading:0\r\n"),
        ("CLIENT", _) => Reply::OK,
        ("SELECT", [database]) if database == "0" => Reply::OK,
        _ => error(format!("unknown command `{name:.40}`: expected CL.THROTTLE")),
    }
}

fn error(text: impl std::fmt::Display) -> Reply {
    Reply::Error(format!("ERR {text}"))
}
