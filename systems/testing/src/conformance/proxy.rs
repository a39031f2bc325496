//! A TCP proxy that simulates network failures, in which connections go silent without a reset to
//! either side.

use std::future::pending;
use std::net::SocketAddr;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::background::Background;

/// A TCP proxy on a dedicated thread. Dropping it stops it.
#[derive(Debug)]
pub(super) struct Proxy {
    address: SocketAddr,
    /// Whether new connections are forwarded. Any update to this value silences the existing
    /// connections.
    is_open: watch::Sender<bool>,
    _thread: Background,
}

impl Proxy {
    /// Starts a proxy in front of a server, on a free port.
    pub(super) fn start(server: SocketAddr) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();

        let (is_open, state) = watch::channel(true);
        let thread = Background::start(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            loop {
                if let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(forward(client, server, state.clone()));
                }
            }
        });
        Self { address, is_open, _thread: thread }
    }

    /// Returns the address for clients.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Silences all existing connections permanently, as a failover or a restarted NAT does.
    /// New connections work.
    pub(super) fn drop_connections(&self) {
        self.is_open.send_replace(true);
    }

    /// Silences all existing connections permanently. New connections are silent, too, until the
    /// next call to [`drop_connections`](Self::drop_connections).
    pub(super) fn partition(&self) {
        self.is_open.send_replace(false);
    }
}

async fn forward(mut client: TcpStream, server: SocketAddr, mut state: watch::Receiver<bool>) {
    if !*state.borrow_and_update() {
        return pending().await;
    }

    let Ok(mut server) = TcpStream::connect(server).await else { return };
    _ = client.set_nodelay(true);
    _ = server.set_nodelay(true);

    tokio::select! {
        biased;
        // Stop forwarding, but keep both sockets open. The server then does not notice the failure,
        // so a database keeps holding this connection's locks.
        _ = state.changed() => pending().await,
        _ = copy_bidirectional(&mut client, &mut server) => {}
    }
}
