//! Serves the connections of Redis clients.
//!
//! Each connection has one loop that runs commands, and another that writes replies. With a single
//! loop, a client that stops reading would also suspend its running commands, and they would keep
//! holding permits that other clients need.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::BytesMut;
use common::Shutdown;
use common::resp::{Parser, Reply};
use common::server::{Connections, Protocol};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{SemaphorePermit, mpsc};
use voussoir::breaker::BulkheadPermit;

use super::commands::{Command, error, needs_resp3};
use crate::app::App;
use crate::pipeline::{MAX_COMMANDS, Pipeline};

/// The maximum length of a command, in bytes.
const MAX_INPUT: usize = 16 << 10;

/// A reply that is waiting to be written, with the permit that its command took from the
/// connection's `WINDOW` in `pipeline.rs`. Holding that permit limits how many replies can pile up
/// in the unbounded channel.
type Outgoing<'a> = (Reply, SemaphorePermit<'a>);

/// An admitted command. `work` is either the command to run, or a reply to send without running
/// anything.
struct Admitted<'a> {
    work: Result<(Command, Option<BulkheadPermit>), Reply>,
    window: SemaphorePermit<'a>,
}

/// Serves Redis clients until the shutdown begins.
pub(crate) async fn serve(
    app: Arc<App>,
    listener: TcpListener,
    connections: Connections,
    shutdown: Shutdown,
) {
    let serve = |socket, peer: SocketAddr| {
        let connection = serve_connection(Arc::clone(&app), socket, peer.ip(), shutdown.clone());
        shutdown.canceled.clone().run_until_cancelled_owned(connection).map(drop).boxed()
    };
    connections.accept(listener, Protocol::Resp, &shutdown, &serve).await;
}

/// Answers the commands of a client until it disconnects, or until the shutdown begins.
async fn serve_connection(
    app: Arc<App>,
    mut socket: TcpStream,
    peer: IpAddr,
    shutdown: Shutdown,
) -> io::Result<()> {
    if let Err(reason) = app.authorize(peer) {
        return socket.write_all(format!("-DENIED {reason}\r\n").as_bytes()).await;
    }

    let pipeline = app.pipelines.open(peer);
    let (reader, writer) = socket.split();
    let (replies, outgoing) = mpsc::unbounded_channel();
    let input = Input { reader, buffer: BytesMut::new(), has_ended: false };

    let running = run_commands(&app, input, &pipeline, replies, &shutdown);
    tokio::try_join!(running.map(Ok), write_replies(writer, outgoing)).map(drop)
}

async fn run_commands<'a>(
    app: &App,
    input: Input<'_>,
    pipeline: &'a Pipeline,
    replies: mpsc::UnboundedSender<Outgoing<'a>>,
    shutdown: &Shutdown,
) {
    let admitted = stream::unfold(input, |mut input| async move {
        let received = input.next().await?;
        Some((admit(pipeline, received).await, input))
    });

    let admitted = admitted.take_until(shutdown.draining.cancelled());
    let mut finished =
        admitted.map(|admitted| run(app, admitted)).buffered(MAX_COMMANDS as usize).boxed();
    while let Some(reply) = finished.next().await {
        _ = replies.send(reply);
    }
}

async fn admit(pipeline: &Pipeline, received: Result<Command, Reply>) -> Admitted<'_> {
    let window = match &received {
        Ok(command) if !command.is_barrier() => pipeline.reserve(&command.words).await,
        _ => pipeline.reserve_all().await,
    };

    let work = match received {
        Ok(command) if command.uses_backend() => match pipeline.take_turn().await {
            Ok(turn) => Ok((command, turn)),
            Err(_) => Err(error("the node is overloaded, and has not run this command")),
        },
        other => other.map(|command| (command, None)),
    };
    Admitted { work, window }
}

async fn run<'a>(app: &App, Admitted { work, window }: Admitted<'a>) -> Outgoing<'a> {
    let reply = match work {
        Ok((command, _turn)) => command.run(&app.throttle).await,
        Err(reply) => reply,
    };
    (reply, window)
}

async fn write_replies(
    mut writer: WriteHalf<'_>,
    mut outgoing: mpsc::UnboundedReceiver<Outgoing<'_>>,
) -> io::Result<()> {
    let mut batch = Vec::new();
    let mut output = BytesMut::new();

    while outgoing.recv_many(&mut batch, MAX_COMMANDS as usize).await > 0 {
        for (reply, _) in &batch {
            reply.encode(needs_resp3(reply), &mut output);
        }
        writer.write_all_buf(&mut output).await?;

        // Dropping the replies releases their `WINDOW` permits. Do that only after they are
        // written, so that a client that does not read cannot keep sending commands.
        batch.clear();
    }
    Ok(())
}

struct Input<'a> {
    reader: ReadHalf<'a>,
    buffer: BytesMut,
    has_ended: bool,
}

impl Input<'_> {
    /// Waits for the next command. Returns `Err` with a final reply if the connection must close,
    /// as after `QUIT` or a protocol error. Returns `None` once that final reply has been returned,
    /// or if the client has disconnected.
    async fn next(&mut self) -> Option<Result<Command, Reply>> {
        if self.has_ended {
            return None;
        }

        let mut parser = Parser::default();
        let received = loop {
            match parser.next_command(&mut self.buffer) {
                Ok(Some(words)) => {
                    let command = Command::new(words);
                    break command.last_reply().map_or(Ok(command), Err);
                }
                Ok(None) if self.buffer.len() < MAX_INPUT => self.read_more().await?,
                _ => {
                    let expected = "expected an array of strings, with at most 16 KiB";
                    break Err(error(format!("Protocol error: {expected}")));
                }
            }
        };

        self.has_ended = received.is_err();
        Some(received)
    }

    async fn read_more(&mut self) -> Option<()> {
        let capacity = MAX_INPUT - self.buffer.len();
        self.buffer.reserve(capacity);

        let read = (&mut self.reader).take(capacity as u64).read_buf(&mut self.buffer).await;
        read.is_ok_and(|length| length > 0).then_some(())
    }
}
