//! Connections between nodes: one for each direction, on which many requests wait at the same time.
//!
//! A frame is its length in 4 bytes, followed by a request number and a message in `postcard`.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, SinkExt, StreamExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};

use crate::cluster::{Cluster, NodeId};
use crate::message::{Failure, Outcome, Request, Response};
use crate::node::Node;

/// How long a node waits for the answer of another one.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);

/// How long a node may take to copy data.
const COPY_TIMEOUT: Duration = Duration::from_secs(3600);

/// The maximum length of a frame. A record can hold up to 100 siblings.
const MAX_FRAME: usize = 128 << 20;

/// The connections to other nodes, opened when they are needed.
pub(crate) struct Peers {
    cluster: Arc<Cluster>,
    connections: Mutex<HashMap<NodeId, Connection>>,
}

#[derive(Clone)]
struct Connection {
    requests: mpsc::UnboundedSender<(u64, Request)>,
    waiting: Arc<Mutex<Waiting>>,
}

/// The number of the last request, and the requests that wait for an answer.
type Waiting = (u64, HashMap<u64, oneshot::Sender<Response>>);

impl Peers {
    /// Creates a node's connections.
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, connections: Mutex::default() }
    }

    /// Sends a request and waits for the answer.
    ///
    /// # Errors
    ///
    /// Returns [`Failure::Unavailable`] if the node did not receive the request, and
    /// [`Failure::Indeterminate`] if there is no answer in time.
    pub(crate) async fn call(&self, to: NodeId, request: Request) -> Outcome<Response> {
        let unavailable = || Failure::Unavailable(format!("{to} cannot be reached"));
        if !self.cluster.reaches(&to) {
            tokio::time::sleep(TIMEOUT).await;
            return Err(unavailable());
        }
        let limit = if matches!(request, Request::CopyFrom(_)) { COPY_TIMEOUT } else { TIMEOUT };
        let connection = self.connection(to).await.map_err(|_| unavailable())?;
        let (answer, answered) = oneshot::channel();
        let number = {
            let (last, waiting) = &mut *connection.waiting.lock();
            *last += 1;
            waiting.insert(*last, answer);
            *last
        };
        connection.requests.send((number, request)).map_err(|_| unavailable())?;
        let response = timeout(limit, answered).await;
        // Otherwise, a node that hangs would keep an entry for each request.
        connection.waiting.lock().1.remove(&number);
        let silent = || Failure::Indeterminate(format!("{to} does not answer"));
        response.ok().and_then(Result::ok).ok_or_else(silent)
    }

    async fn connection(&self, to: NodeId) -> io::Result<Connection> {
        let open = self.connections.lock().get(&to).cloned();
        if let Some(open) = open.filter(|open| !open.requests.is_closed()) {
            return Ok(open);
        }
        let stream = timeout(TIMEOUT, TcpStream::connect(to)).await??;
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        let (requests, queue) = mpsc::unbounded_channel();
        let connection = Connection { requests, waiting: Arc::default() };
        let waiting = Arc::clone(&connection.waiting);
        tokio::spawn(async move {
            let receive = receive(reader, |(number, response)| {
                if let Some(answer) = waiting.lock().1.remove(&number) {
                    // The caller may have stopped waiting.
                    let _ = answer.send(response);
                }
            });
            tokio::select! {
                _ = send(writer, queue) => {}
                _ = receive => {}
            }
            // Requests without an answer fail now.
            waiting.lock().1.clear();
        });
        // If two requests have connected at the same time, both connections work.
        self.connections.lock().insert(to, connection.clone());
        Ok(connection)
    }
}

/// Answers the requests of another node until it closes the connection.
pub(crate) async fn serve(node: Arc<Node>, stream: TcpStream) -> io::Result<()> {
    let (reader, writer) = stream.into_split();
    let (frames, queue) = mpsc::unbounded_channel();
    let receive = receive(reader, move |(number, request)| {
        let node = Arc::clone(&node);
        let mut response = Box::pin(async move { node.answer(request).await });
        // Most reads need no task of their own, because they never wait.
        if let Some(response) = (&mut response).now_or_never() {
            return drop(frames.send((number, response)));
        }
        let frames = frames.clone();
        // The connection may be closed before the answer is ready.
        tokio::spawn(async move { frames.send((number, response.await)) });
    });
    tokio::select! {
        sent = send(writer, queue) => sent,
        received = receive => received,
    }
}

/// Writes frames, and as many as possible at once.
async fn send<T: Serialize>(
    writer: OwnedWriteHalf,
    mut queue: mpsc::UnboundedReceiver<(u64, T)>,
) -> io::Result<()> {
    let mut writer = FramedWrite::new(writer, frames());
    while let Some(frame) = queue.recv().await {
        let frame = postcard::to_allocvec(&frame).map_err(io::Error::other)?;
        writer.feed(Bytes::from(frame)).await?;
        if queue.is_empty() {
            SinkExt::<Bytes>::flush(&mut writer).await?;
        }
    }
    Ok(())
}

async fn receive<T: DeserializeOwned>(
    reader: OwnedReadHalf,
    handle: impl Fn((u64, T)),
) -> io::Result<()> {
    let mut reader = FramedRead::with_capacity(reader, frames(), 1 << 16);
    while let Some(frame) = reader.next().await {
        handle(postcard::from_bytes(&frame?).map_err(io::Error::other)?);
    }
    Ok(())
}

fn frames() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(MAX_FRAME).new_codec()
}
