//! The open connections to one address of an upstream.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use common::Error;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::either::Either;

use super::connector::{Body, Connector};
use super::http2;
use crate::protocol::attempt_error::AttemptError;
use crate::protocol::problem::Problem;
use crate::protocol::socket::BUFFER;
use crate::protocol::tls::Stream;

/// How long a connection may take to become ready after a response.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    connector: Arc<Connector>,
    http1: Mutex<Idle>,
    http2: http2::Connections,
    /// Whether the last attempt to connect has failed.
    is_down: AtomicBool,
}

#[derive(Debug, Default)]
struct Idle {
    /// The connection used last is at the end and is used next.
    connections: Vec<http1::SendRequest<Body>>,
    /// The number of connections that were not needed since the last cleanup.
    unused: usize,
}

/// A connection with a request in flight. With HTTP/1.1, dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct Connection(Sender);

#[derive(Debug)]
enum Sender {
    Http1(http1::SendRequest<Body>, Arc<Endpoint>),
    Http2(http2::Stream),
}

impl Endpoint {
    pub(super) fn new(address: SocketAddr, connector: Arc<Connector>) -> Self {
        let (http1, http2, is_down) = Default::default();
        Self { address, connector, http1, http2, is_down }
    }

    pub(super) fn is_down(&self) -> bool {
        self.is_down.load(Ordering::Relaxed)
    }

    /// Returns an open connection that can take a request.
    pub(super) fn reuse(self: &Arc<Self>) -> Option<Connection> {
        if self.connector.speaks_http2 {
            return self.http2.reuse().map(Sender::Http2).map(Connection);
        }
        let mut idle = self.http1.lock();
        loop {
            let sender = idle.connections.pop()?;
            idle.unused = idle.unused.min(idle.connections.len());
            if sender.is_ready() {
                return Some(Connection(Sender::Http1(sender, Arc::clone(self))));
            }
        }
    }

    /// Opens a connection.
    pub(super) async fn open(self: Arc<Self>) -> Result<Connection, AttemptError> {
        let sender = self.in_time(async {
            if self.connector.speaks_http2 {
                return Ok(Sender::Http2(self.http2.open(&self.connector, self.address).await?));
            }
            let stream = TokioIo::new(self.connector.connect(self.address).await?);
            let mut options = http1::Builder::new();
            options.writev(true).max_buf_size(BUFFER as usize);
            let (sender, connection) = options.handshake(stream).await?;
            // Its errors reach the request or the body of the response.
            tokio::spawn(connection.with_upgrades());
            Ok(Sender::Http1(sender, Arc::clone(&self)))
        });
        sender.await.map(Connection)
    }

    /// Opens only a socket.
    pub(super) async fn connect(&self) -> Result<Stream, AttemptError> {
        self.in_time(self.connector.connect(self.address)).await
    }

    /// Closes the connections that were not needed since the last call.
    pub(super) fn close_unused(&self) {
        self.http2.close_unused();
        let mut idle = self.http1.lock();
        let unused = idle.unused;
        idle.connections.drain(..unused);
        idle.unused = idle.connections.len();
    }

    /// Limits the time of an attempt to connect, and remembers its result.
    async fn in_time<T>(
        &self,
        connect: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, AttemptError> {
        let result = match timeout(self.connector.timeouts.connect, connect).await {
            Ok(result) => {
                result.map_err(|error| AttemptError::new(Problem::ConnectFailed, &*error))
            }
            Err(_) => Err(Problem::ConnectTimeout.into()),
        };
        self.is_down.store(result.is_err(), Ordering::Relaxed);
        result
    }
}

impl Connection {
    pub(super) fn send(
        &mut self,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Incoming>, TrySendError<Request<Body>>>> + use<> {
        match &mut self.0 {
            Sender::Http1(sender, _) => Either::Left(sender.try_send_request(request)),
            Sender::Http2(stream) => Either::Right(stream.sender().try_send_request(request)),
        }
    }

    pub(super) fn note_response(&self) {
        if let Sender::Http2(stream) = &self.0 {
            stream.note_response();
        }
    }

    /// Returns whether the upstream promises that it has not processed the request. If so, the connection gets
    /// no more requests.
    pub(super) fn retire_if_refused(&self, error: &hyper::Error) -> bool {
        matches!(&self.0, Sender::Http2(stream) if stream.retire_if_refused(error))
    }

    /// Returns the connection to its pool after the end of the response.
    pub(crate) fn release(self) {
        let Sender::Http1(mut sender, endpoint) = self.0 else { return };
        if sender.is_ready() {
            endpoint.http1.lock().connections.push(sender);
            return;
        }
        // hyper may need another moment on its thread, or the client still sends a body that the
        // upstream did not wait for.
        tokio::spawn(async move {
            if let Ok(Ok(())) = timeout(READY_TIMEOUT, sender.ready()).await {
                endpoint.http1.lock().connections.push(sender);
            }
        });
    }
}
