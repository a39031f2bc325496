//! Checks that ordinary clients stay below the limits at which the gateway closes a whole HTTP/2
//! connection. Closing it would abort the connection's other requests, and browsers would send them
//! again.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use gateway::Gateway;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::memory::{self, frame, request};
use crate::support::{Upstream, gateway, text};

const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const PING: u8 = 6;
const GOAWAY: u8 = 7;

/// The stream id of the `POST` that is in flight.
const POST: u32 = 1;

/// The kind of requests that a client sends while its `POST` is in flight. They all reach the
/// gateway at once.
#[derive(Clone, Copy, Debug)]
enum Burst {
    /// Requests that the client cancels right away, as a search box does while the user types.
    Canceled,
    /// More concurrent requests than the gateway allows, sent before the client has learned the
    /// limit.
    TooMany,
    /// Invalid requests, such as those that a load balancer forwards from vulnerability scanners.
    Invalid,
}

impl Burst {
    fn frames(self, requests: u32) -> Vec<u8> {
        const CANCEL: [u8; 4] = 8_u32.to_be_bytes();

        let streams = (1..=requests).map(|number| POST + 2 * number);
        let frames = streams.flat_map(|stream| match self {
            Self::Canceled => {
                [request(stream, "GET", "/hang", &[]), frame(RST_STREAM, 0, stream, &CANCEL)]
                    .concat()
            }
            Self::TooMany => request(stream, "GET", "/hang", &[]),
            Self::Invalid => request(stream, "GET", "/?q=<script>", &[]),
        });
        frames.collect()
    }
}

#[tokio::test]
async fn a_burst_of_other_requests_does_not_close_the_connection_of_a_running_post() {
    // The maximum for each kind of burst is the limit that the manual documents.
    for (burst, most) in [(Burst::Canceled, 400), (Burst::TooMany, 1024), (Burst::Invalid, 1024)] {
        for requests in [1, most / 10, most] {
            let mut post = RunningPost::begin("").await;
            post.client.write_all(&burst.frames(requests)).await.unwrap();

            // Send a ping. Its reply proves that the gateway has processed all earlier frames.
            post.client.write_all(&frame(PING, 0, 0, &[0; 8])).await.unwrap();
            let before = post.frames_until((PING, 0)).await;
            assert!(
                !before.contains(&GOAWAY),
                "{burst:?}: {requests} requests close the connection"
            );

            let before = post.finish().await;
            assert!(
                !before.contains(&GOAWAY),
                "{burst:?}: {requests} requests close the connection"
            );
        }
    }
}

/// The gateway must not ping clients. A client on a slow link receives a ping only after all the
/// data that is ahead of it, so it could not reply in time.
#[tokio::test]
async fn a_client_that_waits_for_a_response_is_not_pinged_or_disconnected() {
    let mut post = RunningPost::begin("[timeouts]\nrequest_head = '1s'\n").await;
    sleep(Duration::from_millis(1500)).await;

    let before = post.finish().await;
    assert!(!before.contains(&PING) && !before.contains(&GOAWAY), "{before:?}");
}

/// A connection with a `POST` that its server has not answered yet.
struct RunningPost {
    client: TcpStream,
    may_finish: Arc<Notify>,
    _gateway: Gateway,
    _server: Upstream,
}

impl RunningPost {
    async fn begin(options: &str) -> Self {
        let may_finish = Arc::new(Notify::new());
        let for_server = Arc::clone(&may_finish);
        let server = Upstream::start(move |request| {
            let may_finish = Arc::clone(&for_server);
            async move {
                match request.uri().path() {
                    "/hang" => pending().await,
                    "/order" => may_finish.notified().await,
                    _ => {}
                }
                text("ok")
            }
        })
        .await;
        let gateway = gateway(options, &[server.address]).await;

        let mut client = TcpStream::connect(gateway.address()).await.unwrap();
        client.write_all(&memory::http2(1 << 16, |_| Vec::new())).await.unwrap();
        client.write_all(&request(POST, "POST", "/order", &[])).await.unwrap();
        testing::until("the POST runs", async || server.requests() == 1).await;

        Self { client, may_finish, _gateway: gateway, _server: server }
    }

    /// Lets the server answer, and returns the types of the frames that arrive before the response.
    async fn finish(&mut self) -> Vec<u8> {
        self.may_finish.notify_one();
        self.frames_until((HEADERS, POST)).await
    }

    /// Reads frames until one has the `expected` type and stream id, and returns the types of the
    /// earlier frames. Also stops after a `GOAWAY`, which is then the last entry.
    async fn frames_until(&mut self, expected: (u8, u32)) -> Vec<u8> {
        let mut kinds = Vec::new();
        while kinds.last() != Some(&GOAWAY) {
            let next = timeout(Duration::from_secs(20), self.next_frame()).await.unwrap();
            if next == expected {
                break;
            }
            kinds.push(next.0);
        }
        kinds
    }

    /// Returns the type and the stream of the next frame.
    async fn next_frame(&mut self) -> (u8, u32) {
        let [length @ .., kind] = self.client.read_u32().await.unwrap().to_be_bytes();
        let _flags = self.client.read_u8().await.unwrap();
        let stream = self.client.read_u32().await.unwrap();

        let mut content = vec![0; u16::from_be_bytes([length[1], length[2]]).into()];
        self.client.read_exact(&mut content).await.unwrap();
        (kind, stream)
    }
}
