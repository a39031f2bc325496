//! Clients that read nothing, or read slowly.

use std::time::Duration;

use bytes::Bytes;
use gateway::Gateway;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::observe::until_metric;
use crate::support::{ONLY_CALLS, Upstream, gateway, text};

/// The size of the large body, which is more than all the memory buffers between the upstream and
/// the client can hold.
const SIZE: usize = 16 << 20;

/// Starts a server that sends a large body. For `/late`, it instead sends a short body after two
/// seconds.
pub(crate) async fn large() -> Upstream {
    Upstream::start(|request| async move {
        if request.uri() == "/late" {
            tokio::time::sleep(Duration::from_secs(2)).await;
            return text("late");
        }
        let part = Bytes::from(vec![b'x'; 64 << 10]);
        let parts = (0..SIZE / part.len()).map(move |_| Ok(Frame::data(part.clone())));
        http::Response::new(StreamBody::new(futures_util::stream::iter(parts)).boxed())
    })
    .await
}

async fn start() -> (Gateway, Upstream) {
    let server = large().await;
    let options = format!("{ONLY_CALLS}[timeouts]\nsend = \"1s\"\n");
    (gateway(&options, &[server.address]).await, server)
}

async fn ask(gateway: &Gateway, path: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let mut stream = socket.connect(gateway.address()).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_client_that_reads_nothing_is_disconnected() {
    let (gateway, _server) = start().await;
    let _client = ask(&gateway, "/").await;
    until_metric(&gateway, "gateway_temporary_files_total 1").await;
    until_metric(&gateway, "gateway_connections 0").await;
}

#[tokio::test]
async fn clients_that_read_slowly_or_wait_for_a_slow_upstream_get_their_whole_response() {
    let (gateway, _server) = start().await;
    let mut late = ask(&gateway, "/late").await;
    let mut slow = ask(&gateway, "/").await;

    let mut received = 0;
    let mut part = vec![0; 64 << 10];
    while let count @ 1.. = slow.read(&mut part).await.unwrap() {
        received += count;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(received > SIZE, "{received} bytes");

    let mut answer = String::new();
    late.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("late"), "{answer}");
}
