//! Connections between nodes, on which many requests wait at the same time.
//!
//! A frame is its length in 4 bytes, followed by a request number and a message in `postcard`.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};
use tokio_util::sync::CancellationToken;

use crate::message::{Failure, Outcome, Request, Response, Task, unavailable};
use crate::topology::NodeId;

/// How long a node waits for the answer of a replica.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);

/// How many timeouts a request waits while the node answers others. Closing the connection to a node that is
/// only busy would fail all its requests.
const BUSY_TIMEOUTS: u8 = 3;

/// How long a page of records may take. If heartbeats fail, the wait ends earlier.
const BULK_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum length of a frame. A record can hold up to 100 siblings.
const MAX_FRAME: usize = 128 << 20;

/// The number of requests of one connection that wait to be sent, and that a node works on.
const MAX_REQUESTS: usize = 4096;

/// The connections to other nodes, opened when they are needed.
#[derive(Default)]
pub(crate) struct Peers {
    connections: Mutex<HashMap<(NodeId, Traffic), Connection>>,
    /// Nodes that this one pretends not to reach, to try out partitions.
    pub(crate) cut_off: Mutex<Vec<NodeId>>,
}

/// Repairs have a connection of their own, so that commands do not wait behind them.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Traffic {
    Commands,
    Bulk,
}

#[derive(Clone)]
struct Connection {
    calls: mpsc::Sender<Call>,
    closed: CancellationToken,
    /// Changes with each answer.
    heard: watch::Receiver<()>,
}

type Call = (Request, oneshot::Sender<Outcome<Response>>);

impl Peers {
    /// Sends a request and waits for the answer.
    ///
    /// # Errors
    ///
    /// Returns [`Failure::Unavailable`] if the request was not sent, [`Failure::Indeterminate`] if there is no
    /// answer in time, or the error of the other node.
    pub(crate) async fn call(&self, to: &NodeId, request: Request) -> Outcome<Response> {
        use Task::{Forget, HandOver, Hashes, Range, Sweep};

        if self.cut_off.lock().contains(to) {
            return Err(unavailable(format!("{to} is cut off")));
        }
        let (traffic, limit) = match request {
            Request::Replica(
                _,
                HandOver(_) | Hashes { .. } | Range { .. } | Sweep(..) | Forget(_),
            ) => (Traffic::Bulk, BULK_TIMEOUT),
            // The other node waits for the replicas twice.
            Request::Write(..) => (Traffic::Commands, 3 * TIMEOUT),
            _ => (Traffic::Commands, TIMEOUT),
        };
        let Connection { calls, closed, mut heard } = self.connection(to, traffic);
        let (answer, mut answered) = oneshot::channel();
        let queued = calls.try_send((request, answer));
        queued.map_err(|_| unavailable(format!("{to} accepts no more requests")))?;
        for _ in 0..BUSY_TIMEOUTS {
            heard.mark_unchanged();
            match timeout(limit, &mut answered).await {
                Ok(Ok(response)) => return response,
                Err(_) if heard.has_changed().unwrap_or(false) => {}
                _ => break,
            }
        }
        // After a partition, TCP would wait for up to two minutes before it tries this connection again.
        closed.cancel();
        Err(Failure::Indeterminate(format!("{to} does not answer")))
    }

    /// Ends the repairs that wait for a node.
    pub(crate) fn cancel_bulk(&self, to: &NodeId) {
        if let Some(connection) = self.connections.lock().remove(&(to.clone(), Traffic::Bulk)) {
            connection.closed.cancel();
        }
    }

    fn connection(&self, to: &NodeId, traffic: Traffic) -> Connection {
        let (mut connections, key) = (self.connections.lock(), (to.clone(), traffic));
        if let Some(open) = connections.get(&key).filter(|open| !open.closed.is_cancelled()) {
            return open.clone();
        }
        let (calls, mut queue) = mpsc::channel(MAX_REQUESTS);
        let (on_answer, heard) = watch::channel(());
        let connection = Connection { calls, closed: CancellationToken::new(), heard };
        let (to, closed) = (to.clone(), connection.closed.clone());
        tokio::spawn(async move {
            let result = closed.run_until_cancelled(exchange(&to, &mut queue, on_answer)).await;
            tracing::debug!(node = to, ?result, "connection ended");
            closed.cancel();
            queue.close();
            while let Some((_, answer)) = queue.recv().await {
                let _ = answer.send(Err(unavailable(format!("{to} cannot be reached"))));
            }
        });
        connections.insert(key, connection.clone());
        connection
    }
}

/// Connects to a node, sends it the requests, and hands out its answers.
async fn exchange(
    to: &str,
    queue: &mut mpsc::Receiver<Call>,
    on_answer: watch::Sender<()>,
) -> io::Result<()> {
    let mut stream = timeout(TIMEOUT, TcpStream::connect(to)).await??;
    stream.set_nodelay(true)?;
    // Closing discards unsent bytes. Otherwise, they would share a slow link with their own repetition.
    socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
    let (reader, writer) = stream.split();
    let waiting = Mutex::new(HashMap::new());
    let send = async {
        let (mut writer, mut number) = (FramedWrite::new(writer, frames()), 0_u64);
        while let Some((request, answer)) = queue.recv().await {
            number += 1;
            waiting.lock().insert(number, answer);
            writer.feed(encode(number, &request)?).await?;
            if queue.is_empty() {
                SinkExt::<Bytes>::flush(&mut writer).await?;
            }
        }
        Ok(())
    };
    let receive = async {
        let mut reader = FramedRead::new(reader, frames());
        while let Some(frame) = reader.try_next().await? {
            let (number, response) = postcard::from_bytes(&frame).map_err(io::Error::other)?;
            on_answer.send_replace(());
            if let Some(answer) = waiting.lock().remove::<u64>(&number) {
                // The caller may have stopped waiting.
                let _ = answer.send(response);
            }
        }
        Ok(())
    };
    tokio::select! {
        result = send => result,
        result = receive => result,
    }
}

/// Answers the requests of another node until it closes the connection. While that node does not read, its
/// requests wait.
pub(crate) async fn serve<F: Future<Output = Outcome<Response>>>(
    stream: TcpStream,
    answer: impl Fn(Request) -> F,
) -> io::Result<()> {
    let ((reader, writer), answer) = (stream.into_split(), &answer);
    let responses = FramedRead::new(reader, frames()).map(|frame| async move {
        let (number, request) = postcard::from_bytes(&frame?).map_err(io::Error::other)?;
        encode(number, &answer(request).await)
    });
    responses.buffer_unordered(MAX_REQUESTS).forward(FramedWrite::new(writer, frames())).await
}

fn encode(number: u64, message: &impl Serialize) -> io::Result<Bytes> {
    postcard::to_allocvec(&(number, message)).map(Bytes::from).map_err(io::Error::other)
}

fn frames() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(MAX_FRAME).new_codec()
}
