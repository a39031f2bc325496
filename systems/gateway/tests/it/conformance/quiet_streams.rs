//! Thousands of clients, each with its own address, keep one idle stream open. The gateway must
//! serve them all, and its memory use is compared with nginx's.

use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{Request, Response};
use testing::conformance::Result;
use testing::ensure;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::ALONE;
use crate::gunicorn::nginx_with;
use crate::memory::peak_memory;
use crate::observe::Process;
use crate::pool::server;
use crate::support::free_address;

/// The server sends this when a stream begins, and again after the silence.
const MESSAGE: &[u8] = b"\0\0\0\0\x01~";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    WebSocket,
    Events,
    Grpc,
}

enum Client {
    Http1(TcpStream),
    Http2 { response: h2::RecvStream, _request: h2::SendStream<Bytes> },
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "its floods would disturb the other tests, so run it alone"]
async fn thousands_of_idle_streams_stay_open_and_use_little_memory() {
    if !testing::installed("nginx") {
        return;
    }
    let _alone = ALONE.lock().await;
    rlimit::increase_nofile_limit(u64::MAX).unwrap();

    for kind in [Kind::WebSocket, Kind::Events, Kind::Grpc] {
        let directory = tempfile::tempdir().unwrap();
        let wake = watch::Sender::new(());
        let upstream = kind.server(wake.clone()).await;

        let options = format!(
            "health_page = '/up'\nhealth.type = 'tcp'\n\
             [[upstream]]\nid = 'a'\nurl = 'http://{upstream}'\nhttp2 = {}",
            kind == Kind::Grpc
        );
        let gateway = Process::with_config(&[], directory.path(), &options);
        // In an unoptimized build, subtract the memory that the process uses at startup. It is
        // mostly program code, which says nothing about the cost of the streams.
        let code = if testing::is_optimized() { 0 } else { peak_memory(&gateway.child) };
        let clients = kind.open_all(gateway.address).await.expect("the gateway serves all");
        assert_eq!(gateway.get("/up").await.status, 200, "{kind:?}");
        end_silence(&wake, clients).await.expect("the gateway keeps all");
        let ours = peak_memory(&gateway.child) - code;
        drop(gateway);

        let peer = free_address(49);
        let protocol = if kind == Kind::Grpc { "http2" } else { "" };
        let nginx = nginx_with(directory.path(), peer, protocol, &kind.location(upstream)).await;
        let clients = kind.open_all(peer).await.expect("nginx serves all");
        end_silence(&wake, clients).await.expect("nginx keeps all");
        let theirs = peak_memory(&nginx.0);

        println!("{kind:?}: {ours} MB in the gateway, and {theirs} MB in nginx");
        // The goal is at most twice nginx's memory. Event streams get a higher limit, because hyper
        // keeps five buffers for each stream, which takes 2.4 times nginx's memory.
        let factor = if kind == Kind::Events { 3 } else { 2 };
        assert!(ours <= factor * theirs, "{kind:?}");
    }
}

async fn end_silence(wake: &watch::Sender<()>, mut clients: Vec<Client>) -> Result {
    if testing::is_long() {
        // Stay silent for longer than `timeouts.request_body` (20 s), but for less than a minute,
        // after which nginx would end the streams.
        sleep(Duration::from_secs(25)).await;
    }

    wake.send_replace(());
    for client in &mut clients {
        timeout(Duration::from_secs(60), client.receive()).await??;
    }
    Ok(())
}

impl Kind {
    fn location(self, upstream: SocketAddr) -> String {
        match self {
            Self::WebSocket => format!(
                "proxy_pass http://{upstream}; \
                 proxy_set_header Upgrade websocket; proxy_set_header Connection upgrade;"
            ),
            Self::Events => format!("proxy_pass http://{upstream}; proxy_buffering off;"),
            Self::Grpc => format!("grpc_pass {upstream};"),
        }
    }

    async fn server(self, wake: watch::Sender<()>) -> SocketAddr {
        server(move |_, socket| {
            let wake = wake.subscribe();
            async move {
                let _ = match self {
                    Self::WebSocket => {
                        serve_http1(
                            socket,
                            "101 OK\r\nconnection: upgrade\r\nupgrade: websocket",
                            wake,
                        )
                        .await
                    }
                    Self::Events => {
                        serve_http1(socket, "200 OK\r\ncontent-type: text/event-stream", wake).await
                    }
                    Self::Grpc => serve_grpc(socket, wake).await,
                };
            }
        })
        .await
    }

    async fn open_all(self, proxy: SocketAddr) -> Result<Vec<Client>> {
        let count = if testing::is_long() { 5000 } else { 2000 };
        let open =
            async |number| timeout(Duration::from_secs(60), self.open(proxy, number)).await?;
        stream::iter(0..count).map(open).buffer_unordered(50).try_collect().await
    }

    async fn open(self, proxy: SocketAddr, number: u16) -> Result<Client> {
        let [high, low] = number.to_be_bytes();
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 61, high, low], 0).into())?;
        let mut socket = socket.connect(proxy).await?;
        socket.set_nodelay(true)?;

        let mut client = if self == Self::Grpc {
            let (mut sender, connection) = h2::client::handshake(socket).await?;
            tokio::spawn(connection);

            let head = Request::post("http://a/a.B/C").header("content-type", "application/grpc");
            let (response, mut request) = sender.send_request(head.body(())?, false)?;
            request.send_data(MESSAGE.into(), false)?;
            Client::Http2 { response: response.await?.into_body(), _request: request }
        } else {
            let fields = match self {
                Self::WebSocket => "connection: upgrade\r\nupgrade: websocket",
                _ => "accept: text/event-stream",
            };
            let head = format!("GET / HTTP/1.1\r\nhost: a\r\n{fields}\r\n\r\n");
            socket.write_all(head.as_bytes()).await?;
            Client::Http1(socket)
        };

        client.receive().await?;
        Ok(client)
    }
}

impl Client {
    /// Waits for the next message.
    async fn receive(&mut self) -> Result {
        match self {
            Self::Http1(socket) => read_until(socket, MESSAGE).await,
            Self::Http2 { response, .. } => {
                let data = response.data().await.ok_or("the stream has ended")??;
                ensure!(data == MESSAGE, "unexpected data {data:?}");
                Ok(())
            }
        }
    }
}

async fn read_until(socket: &mut TcpStream, expected: &[u8]) -> Result {
    let mut data = Vec::with_capacity(1024);
    while !data.windows(expected.len()).any(|part| part == expected) {
        let length = socket.read_buf(&mut data).await?;
        ensure!(length > 0, "closed after `{}`", data.escape_ascii());
    }
    Ok(())
}

async fn serve_http1(mut socket: TcpStream, head: &str, mut wake: watch::Receiver<()>) -> Result {
    read_until(&mut socket, b"\r\n\r\n").await?;
    socket.write_all(&[format!("HTTP/1.1 {head}\r\n\r\n").as_bytes(), MESSAGE].concat()).await?;

    wake.changed().await?;
    Ok(socket.write_all(MESSAGE).await?)
}

async fn serve_grpc(socket: TcpStream, wake: watch::Receiver<()>) -> Result {
    socket.set_nodelay(true)?;
    let mut connection = h2::server::handshake(socket).await?;

    while let Some(call) = connection.accept().await {
        let (mut request, mut respond) = call?;
        let head = Response::builder().header("content-type", "application/grpc");
        let mut response = respond.send_response(head.body(())?, false)?;

        let mut wake = wake.clone();
        tokio::spawn(async move {
            request.body_mut().data().await;
            response.send_data(MESSAGE.into(), false)?;
            wake.changed().await?;
            response.send_data(MESSAGE.into(), false)?;
            pending::<Result>().await
        });
    }
    Ok(())
}
