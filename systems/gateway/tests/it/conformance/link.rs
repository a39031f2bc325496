//! A network link with latency. Its bandwidth is unlimited, so only round trips cost time.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const ROUND_TRIP: Duration = Duration::from_millis(40);

/// Starts a relay that forwards to `target` with added latency, and returns its address. It runs
/// until the runtime shuts down.
pub(super) async fn to(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();

    tokio::spawn(async move {
        loop {
            let (client, _) = listener.accept().await.unwrap();
            let (from_client, to_client) = client.into_split();
            let (from_target, to_target) = TcpStream::connect(target).await.unwrap().into_split();
            tokio::spawn(delay(from_client, to_target));
            tokio::spawn(delay(from_target, to_client));
        }
    });
    address
}

async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let _ = sender.send((Instant::now() + ROUND_TRIP / 2, buffer[..length].to_vec()));
        }
    });

    to.as_ref().set_nodelay(true)?;
    while let Some((arrival, data)) = in_flight.recv().await {
        sleep_until(arrival).await;
        to.write_all(&data).await?;
    }
    Ok(())
}
