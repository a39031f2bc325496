//! Accepts connections, and shares the connection limit fairly between client networks.

use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::{TcpListener, TcpStream};
use voussoir::breaker::{Bulkhead, BulkheadError, BulkheadPermit};
use voussoir::tower::ClientSource;

use super::rejection::{Reason, Rejections};
use super::{ServerOptions, Shutdown};

/// The protocol in which to send the error message when a connection is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP without TLS.
    Http,
    /// The Redis protocol.
    Resp,
    /// Any other protocol. The connection closes without a message.
    Other,
}

impl Protocol {
    fn refusal(self, error: BulkheadError) -> String {
        let status = match (self, error) {
            (Self::Http, BulkheadError::ShareUsedUp) => "429 Too Many Requests",
            (Self::Http, _) => "503 Service Unavailable",
            (Self::Resp, _) => return "-ERR max number of clients reached\r\n".to_owned(),
            (Self::Other, _) => return String::new(),
        };
        format!(
            "HTTP/1.1 {status}\r\nretry-after: 1\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
        )
    }
}

/// A fair bulkhead for connections. Listeners that use clones of it share one limit.
///
/// Creating the bulkhead raises the process's open file limit, which is often only 1,024.
/// Connections may use at most half of the raised limit, so clients cannot keep the process from
/// opening its own files.
///
/// A trusted proxy represents many clients, so it is exempt from the limit per client network.
#[derive(Clone)]
#[allow(missing_debug_implementations)]
pub struct Connections {
    bulkhead: Bulkhead,
    is_proxy: Arc<dyn Fn(IpAddr) -> bool + Send + Sync>,
    rejections: Rejections,
}

impl Connections {
    /// Creates a bulkhead that allows each client network up to `--client-connections` connections,
    /// but no more than a quarter of the overall connection limit.
    pub fn new(options: &ServerOptions) -> Self {
        let limit = max_connections();
        let share = options.client_connections.min(limit.div_ceil(4));
        let clients = options.clients();
        let trusts_all = options.no_client_limits;

        Self {
            bulkhead: Bulkhead::builder(limit).max_per_key(share).build(),
            is_proxy: Arc::new(move |peer| trusts_all || clients.trusts(peer)),
            rejections: Rejections::default(),
        }
    }

    /// Creates a bulkhead without a fixed limit per network. It only keeps a single network from
    /// taking the last fifth of the connections. This is for a system that enforces its own limit
    /// for each client.
    pub fn without_cap(is_proxy: impl Fn(IpAddr) -> bool + Send + Sync + 'static) -> Self {
        Self {
            bulkhead: Bulkhead::builder(max_connections()).build(),
            is_proxy: Arc::new(is_proxy),
            rejections: Rejections::default(),
        }
    }

    /// Counts rejected connections in `rejections`.
    #[must_use]
    pub fn rejections(self, rejections: &Rejections) -> Self {
        Self { rejections: rejections.clone(), ..self }
    }

    /// Accepts connections until the shutdown begins, and runs the future that `serve` creates for
    /// each of them. Use it instead of a [`Server`](super::Server) for TLS, HTTP/2, and other
    /// protocols.
    pub async fn accept(
        &self,
        listener: TcpListener,
        protocol: Protocol,
        shutdown: &Shutdown,
        serve: &(dyn Fn(TcpStream, SocketAddr) -> BoxFuture<'static, ()> + Sync),
    ) {
        let next = async || {
            // While the bulkhead is full, stop accepting, so that new connections wait in the
            // kernel's backlog (backpressure).
            while self.bulkhead.available() == 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            listener.accept().await
        };

        while let Some(accepted) = shutdown.draining.run_until_cancelled(next()).await {
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                // The usual cause is too many open files, so wait for other connections to close.
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };

            match self.admit(peer.ip().to_canonical()) {
                // Setting `TCP_NODELAY` fails if the client has already disconnected, so just drop
                // the connection.
                Ok(_) if stream.set_nodelay(true).is_err() => {}
                Ok(permit) => {
                    let connection = serve(stream, peer);
                    shutdown.connections.spawn(async move {
                        connection.await;
                        drop(permit);
                    });
                }
                Err(error) => {
                    self.rejections.count(Reason::Connections);
                    refuse(stream, &protocol.refusal(error));
                }
            }
        }
    }

    fn admit(&self, peer: IpAddr) -> Result<BulkheadPermit, BulkheadError> {
        if (self.is_proxy)(peer) {
            return self.bulkhead.try_acquire();
        }
        self.bulkhead.for_key(&ClientSource::default().network(peer)).try_acquire()
    }
}

/// Raises the open file limit as far as possible, and returns half of it.
pub(super) fn max_connections() -> u32 {
    let files = rlimit::increase_nofile_limit(u64::MAX).unwrap_or(1024);
    u32::try_from(files / 2).unwrap_or(u32::MAX)
}

/// Writes `message` and closes the connection, without waiting, so that a rejected connection holds
/// no resources. A new socket's buffer has room for the message.
fn refuse(stream: TcpStream, message: &str) {
    if let Ok(mut stream) = stream.into_std() {
        let _ = stream.write_all(message.as_bytes());
    }
}
