//! Checks that a heavy but honest client has no more failed requests through the gateway than
//! through nginx. Both proxies use their default buffers and timeouts. With `VOUSSOIR_LONG=1`, this
//! also compares the transfer times of clients with high latency.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use testing::conformance::Result;
use testing::ensure;
use tokio::net::TcpSocket;
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{ALONE, link};
use crate::fairness::http2;
use crate::gunicorn::nginx;
use crate::observe::Process;
use crate::support::{Body, KEY, Upstream, free_address, full};

/// The bytes that each body repeats. Their length is a prime number, so a block that arrives in the
/// wrong position is detected.
static PART: LazyLock<Bytes> =
    LazyLock::new(|| (0..50_021).map(|_| rand::random::<u8>()).collect());

/// The number of requests that share an HTTP/2 connection.
const STREAMS: usize = 100;

/// The concurrent requests of one client.
#[derive(Clone, Copy, Default)]
struct Load {
    name: &'static str,
    requests: usize,
    /// Whether the requests all use the same API key. If so, the HTTP/1.1 requests are sent from up
    /// to 200 addresses instead of one.
    has_key: bool,
    upload: Transfer,
    download: Transfer,
    /// How long the server holds each request.
    delay: Duration,
    is_event_stream: bool,
    /// Whether the client is behind a [`link`] with latency.
    is_distant: bool,
}

#[derive(Clone, Copy, Default)]
struct Transfer {
    /// The length, in parts of 50 kB.
    parts: usize,
    is_chunked: bool,
    /// How long the sender pauses before each part.
    send_pause: Duration,
    /// How long the receiver pauses after each of the first 20 parts. It reads the rest at full
    /// speed, to keep the test short.
    read_pause: Duration,
}

fn loads() -> Vec<Load> {
    let load = |name, requests| Load { name, requests, ..Load::default() };
    let fast = |parts| Transfer { parts, ..Transfer::default() };
    let chunked = |parts| Transfer { is_chunked: true, ..fast(parts) };
    let sent_slowly =
        |parts, millis| Transfer { send_pause: Duration::from_millis(millis), ..chunked(parts) };
    let read_slowly =
        |parts, millis| Transfer { read_pause: Duration::from_millis(millis), ..fast(parts) };

    let distant = |name, requests| Load { is_distant: true, ..load(name, requests) };

    let mut loads = vec![
        Load { upload: fast(40), download: fast(10), ..distant("distant transfers", 4) },
        Load { upload: fast(1), download: sent_slowly(2, 200), ..load("a batch of calls", 1000) },
        Load {
            upload: sent_slowly(10, 30),
            download: read_slowly(60, 30),
            ..load("slow transfers", 20)
        },
    ];
    if testing::is_long() {
        loads.extend([
            Load { upload: fast(400), ..distant("a distant upload", 1) },
            Load { upload: chunked(100), ..distant("distant uploads", 16) },
            Load { download: fast(100), ..distant("a distant download", 1) },
            Load {
                has_key: true,
                upload: chunked(4),
                download: fast(4),
                ..load("a batch with a key", 1000)
            },
            Load { download: read_slowly(30, 200), ..load("slow downloads", 1000) },
            Load { upload: sent_slowly(5, 1000), ..load("slow uploads", 1000) },
            Load { download: read_slowly(5000, 750), ..load("downloads beyond the disk share", 6) },
            Load { upload: chunked(5000), ..load("uploads beyond the disk share", 6) },
            Load { upload: fast(23_000), ..load("one upload beyond the disk share", 1) },
            Load { delay: Duration::from_secs(35), download: fast(1), ..load("long polls", 1000) },
            Load {
                is_event_stream: true,
                download: sent_slowly(4, 2000),
                ..load("event streams", 1000)
            },
        ]);
    }
    loads
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "its floods would disturb the other tests, so run it alone"]
async fn a_heavy_client_has_no_more_failures_through_the_gateway_than_through_nginx() {
    if !testing::installed("nginx") {
        return;
    }
    let _alone = ALONE.lock().await;
    rlimit::increase_nofile_limit(u64::MAX).unwrap();

    let mut harmed = Vec::new();
    for load in loads() {
        for protocol in ["", "http2"] {
            let directory = tempfile::tempdir().unwrap();
            let servers = [load.server().await, load.server().await];
            let gateway = Process::start(&[], directory.path(), KEY, servers[0].address);
            let peer = free_address(48);
            let _nginx = nginx(directory.path(), peer, protocol, servers[1].address).await;

            let play = async |proxy| {
                let proxy = if load.is_distant { link::to(proxy).await } else { proxy };
                let start = Instant::now();
                (load.errors(proxy, protocol == "http2").await, start.elapsed())
            };
            let ((ours, our_time), (theirs, their_time)) =
                tokio::join!(play(gateway.address), play(peer));

            let Load { name, requests, .. } = load;
            println!(
                "{name} {protocol}: of {requests}, {} fail through the gateway ({our_time:.1?}) \
                 and {} through nginx ({their_time:.1?})",
                ours.len(),
                theirs.len(),
            );
            assert!(theirs.len() < requests, "the control fails: {}", theirs[0]);
            if ours.len() > theirs.len() {
                harmed.push(format!("{name} {protocol}: {}", ours[0]));
            }

            // A flow-control window of 1 MiB adds one second to an upload of 20 MB, whereas a
            // window of 64 KiB adds 13 seconds, which this limit should catch. The remaining slack
            // is for the CPU and the disk, which both proxies share.
            let allowed = 2 * their_time + Duration::from_secs(3);
            if load.is_distant && testing::is_long() && our_time > allowed {
                harmed.push(format!("{name} {protocol}: {our_time:.1?}"));
            }
        }
    }
    assert!(harmed.is_empty(), "{harmed:#?}");
}

impl Load {
    /// Starts a server that waits for all requests to arrive before it answers, so that they really
    /// are concurrent, however fast the machine is.
    async fn server(self) -> Upstream {
        let all = Arc::new(Barrier::new(self.requests));

        Upstream::start(move |request| {
            let all = Arc::clone(&all);
            async move {
                if let Err(error) = self.upload.receive(request.into_body()).await {
                    return Response::builder().status(400).body(full(error.to_string())).unwrap();
                }
                // Stop waiting after 20 s, because some requests never arrive if the proxy has
                // rejected them.
                let _ =
                    tokio::join!(timeout(Duration::from_secs(20), all.wait()), sleep(self.delay));

                let mut response = Response::builder();
                if self.is_event_stream {
                    response = response.header("content-type", "text/event-stream");
                }
                if !self.download.is_chunked {
                    response = response.header("content-length", self.download.length());
                }
                response.body(self.download.body()).unwrap()
            }
        })
        .await
    }

    /// Sends all requests, and returns an error for each request that did not get a complete
    /// response.
    async fn errors(self, proxy: SocketAddr, is_http2: bool) -> Vec<String> {
        let shared = if is_http2 { self.requests.div_ceil(STREAMS) } else { 0 };
        let shared = join_all((0..shared).map(|_| http2(proxy))).await;

        let mut calls = JoinSet::new();
        for number in 0..self.requests {
            let connection = shared.get(number / STREAMS).cloned();
            let call = async move {
                let response = match connection {
                    Some(mut connection) => connection.send_request(self.request()).await?,
                    None => self.send_over_http1(proxy, number).await?,
                };
                ensure!(response.status() == 200, "status {}", response.status());
                self.download.receive(response.into_body()).await
            };
            calls.spawn(async { timeout(Duration::from_secs(300), call).await? });
        }

        let results = calls.join_all().await;
        results.into_iter().filter_map(|result| Some(format!("{:?}", result.err()?))).collect()
    }

    async fn send_over_http1(self, proxy: SocketAddr, number: usize) -> Result<Response<Incoming>> {
        let socket = TcpSocket::new_v4()?;
        let host = if self.has_key { 1 + (number % 200) as u8 } else { 1 };
        socket.bind(([127, 0, 60, host], 0).into())?;
        socket.set_recv_buffer_size(128 << 10)?;

        let (mut sender, connection) =
            http1::handshake(TokioIo::new(socket.connect(proxy).await?)).await?;
        tokio::spawn(connection);

        let mut request = self.request();
        request.headers_mut().insert("host", "a.test".parse()?);
        Ok(sender.send_request(request).await?)
    }

    fn request(self) -> Request<Body> {
        let mut request = Request::get("http://a.test/");
        if self.has_key {
            request = request.header("x-api-key", "ada-key");
        }
        if self.upload.parts == 0 {
            return request.body(full("")).unwrap();
        }

        if !self.upload.is_chunked {
            request = request.header("content-length", self.upload.length());
        }
        request.method("POST").body(self.upload.body()).unwrap()
    }
}

impl Transfer {
    fn length(self) -> usize {
        self.parts * PART.len()
    }

    fn body(self) -> Body {
        let parts = stream::iter(0..self.parts).then(move |_| async move {
            if !self.send_pause.is_zero() {
                sleep(self.send_pause).await;
            }
            Ok(Frame::data(PART.clone()))
        });
        BodyExt::boxed(StreamBody::new(parts))
    }

    /// Reads a body, and checks each byte.
    async fn receive(self, mut body: Incoming) -> Result {
        let mut received = 0;
        while let Some(frame) = body.frame().await {
            let mut data = frame?.into_data().unwrap_or_default();
            while !data.is_empty() {
                let expected = &PART[received % PART.len()..];
                let piece = data.split_to(data.len().min(expected.len()));
                ensure!(expected.starts_with(&piece), "wrong data at {received}");

                received += piece.len();
                if piece.len() == expected.len() && received <= 20 * PART.len() {
                    sleep(self.read_pause).await;
                }
            }
        }

        ensure!(received == self.length(), "{received} of {} bytes", self.length());
        Ok(())
    }
}
