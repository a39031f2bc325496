//! Packets that the network loses, and that the kernel sends again.

use std::time::Duration;

use socket2::{SockFilter, SockRef, Socket};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use voussoir_redis::SharedLock;

use crate::lock::time_to_live;
use crate::server::Server;
use crate::{connect, try_connect};

/// A packet filter with the single instruction "accept 0 bytes".
const DROP_ALL: [SockFilter; 1] = [SockFilter::new(0x06, 0, 0, 0)];

/// Forwards connections to `port`. Returns the relay's URL, and the sockets that it accepts.
async fn relay(port: u16) -> (String, mpsc::UnboundedReceiver<Socket>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let (accepted, sockets) = mpsc::unbounded_channel();

    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let _ = accepted.send(SockRef::from(&client).try_clone().unwrap());
            tokio::spawn(async move {
                let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    (url, sockets)
}

#[tokio::test]
async fn a_replaced_connection_does_not_take_a_released_lock_again() {
    let Some(server) = Server::start(&[]) else { return };
    let (url, mut accepted) = relay(server.port()).await;
    let locks = SharedLock::new(&try_connect(&url).await.unwrap());
    let socket = std::iter::from_fn(|| accepted.try_recv().ok()).last().unwrap();

    // The call succeeds on a new connection, unless the machine is so busy that it times out. The
    // lock must end up free either way.
    socket.attach_filter(&DROP_ALL).unwrap();
    let _ = locks.run("cart", async |_| ()).await;
    socket.detach_filter().unwrap();

    // Give the kernel time for its next retransmission.
    sleep(Duration::from_secs(2)).await;
    let other = SharedLock::new(&connect(&server).await);
    let outcome = other.run_within("cart", Duration::from_secs(3), async |_| ()).await;
    assert!(outcome.unwrap().is_some());
}

#[tokio::test]
async fn a_renewal_that_outlasts_its_job_does_not_prolong_the_lock() {
    let Some(server) = Server::start(&[]) else { return };
    let (url, mut accepted) = relay(server.port()).await;
    let redis = try_connect(&url).await.unwrap().with_timeout(Duration::from_secs(4));
    let min_hold = Duration::from_mins(1);
    let locks = SharedLock::new(&redis).ttl(Duration::from_secs(9)).unwrap();
    let locks = locks.min_hold(min_hold).unwrap();

    // The job ends as soon as the lost renewal makes the client open another connection.
    let lose_a_renewal = async |_| {
        let socket = std::iter::from_fn(|| accepted.try_recv().ok()).last().unwrap();
        socket.attach_filter(&DROP_ALL).unwrap();
        accepted.recv().await;
        socket
    };
    let socket = locks.run("report", lose_a_renewal).await.unwrap();
    socket.detach_filter().unwrap();

    // Give the kernel time for its next retransmission.
    sleep(Duration::from_secs(2)).await;
    let expiry = time_to_live(&server, "report");
    assert!(expiry <= min_hold, "{expiry:?}");
}

#[tokio::test]
async fn a_lost_release_still_arrives_after_its_job_has_ended() {
    let Some(server) = Server::start(&[]) else { return };
    let (url, mut accepted) = relay(server.port()).await;
    let job = async move {
        let locks = SharedLock::new(&try_connect(&url).await.unwrap());
        let lose_packets = async |_| {
            let socket = std::iter::from_fn(|| accepted.try_recv().ok()).last().unwrap();
            socket.attach_filter(&DROP_ALL).unwrap();
            socket
        };
        locks.run("report", lose_packets).await.unwrap()
    };

    // The job's runtime ends before it can repeat the release in the background.
    let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let socket = spawn_blocking(move || runtime.block_on(job)).await.unwrap();
    socket.detach_filter().unwrap();

    let other = SharedLock::new(&connect(&server).await);
    let outcome = other.run_within("report", Duration::from_secs(6), async |_| ()).await;
    assert!(outcome.unwrap().is_some());
}
