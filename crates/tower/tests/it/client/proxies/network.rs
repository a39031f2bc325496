//! A network with a round trip of 10 ms. On plain loopback, a request would hardly ever be on its
//! way while the proxy closes the connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{Instant, sleep_until};

const ONE_WAY: Duration = Duration::from_millis(5);

pub(super) struct Network {
    pub(super) address: SocketAddr,
    closed: Arc<AtomicUsize>,
}

impl Network {
    pub(super) async fn to(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let network = Self { address: listener.local_addr().unwrap(), closed: Arc::default() };

        let closed = Arc::clone(&network.closed);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, server, Arc::clone(&closed)));
            }
        });
        network
    }

    pub(super) fn closed_by_server(&self) -> usize {
        self.closed.load(Relaxed)
    }
}

async fn relay(client: TcpStream, server: SocketAddr, closed: Arc<AtomicUsize>) {
    let Ok(server) = TcpStream::connect(server).await else { return };
    for socket in [&client, &server] {
        _ = socket.set_nodelay(true);
    }

    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::spawn(copy_with_delay(from_client, to_server));
    copy_with_delay(from_server, to_client).await;
    closed.fetch_add(1, Relaxed);
}

async fn copy_with_delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (sender, mut receiver) = unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            _ = sender.send((Instant::now() + ONE_WAY, buffer[..length].to_vec()));
        }
    };
    let write = async {
        while let Some((arrival, data)) = receiver.recv().await {
            sleep_until(arrival).await;
            _ = to.write_all(&data).await;
        }
    };
    tokio::join!(read, write);
}
