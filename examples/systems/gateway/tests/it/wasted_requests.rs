//! After a client's requests were canceled or rejected, as many of its next ones let other clients
//! go first. The gateway shares the test's only thread, so the order does not depend on the machine.

use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use gateway::Gateway;
use http::Response;
use hyper::body::Incoming;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::fairness::{http2, target};
use crate::observe::until_metric;
use crate::support::{KEY, Upstream, full, gateway, read, request, send_from, text, until};

/// The number of requests that share an HTTP/2 connection.
const STREAMS: usize = 100;

#[derive(Clone, Copy, Debug)]
enum Waste {
    ResetStreams,
    ClosedConnections,
    Rejections,
}

#[tokio::test]
async fn each_wasted_request_makes_one_later_request_take_a_turn() {
    let sizes: &[usize] = if testing::is_long() { &[100, 1000] } else { &[100] };

    for &size in sizes {
        for waste in [Waste::ResetStreams, Waste::ClosedConnections, Waste::Rejections] {
            let server = server().await;
            let routes = "[[route]]\nname = 'private'\npath = '/private'\nauth = true\n[[route]]";
            let gateway = gateway(&format!("{KEY}{routes}"), &[server.address]).await;
            // The account of a client lasts as long as one of its connections.
            let _idle = http2(gateway.address()).await;

            waste.cause(&gateway, size).await;

            let ahead = ahead_of_another_client(&gateway, &server, size).await;
            assert!(ahead < size / 2, "after {waste:?}, {ahead} of {size} went first");

            let ahead = ahead_of_another_client(&gateway, &server, size).await;
            assert!(ahead > size / 2, "{waste:?} still count: {ahead} of {size} went first");
        }
    }
}

async fn server() -> Upstream {
    Upstream::start(async |request| {
        if request.uri() == "/hang" {
            pending::<()>().await;
        }
        text("ok")
    })
    .await
}

impl Waste {
    async fn cause(self, gateway: &Gateway, size: usize) {
        match self {
            Self::ResetStreams => {
                let _running = send_batch(gateway, "/hang", size).await;
                until(gateway, "a", "in_flight", size).await;
            }
            Self::ClosedConnections => {
                let mut running = Vec::new();
                for _ in 0..size {
                    let mut stream = TcpStream::connect(gateway.address()).await.unwrap();
                    stream.write_all(b"GET /hang HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
                    running.push(stream);
                }
                until(gateway, "a", "in_flight", size).await;
            }
            Self::Rejections => {
                for response in join_all(send_batch(gateway, "/private", size).await).await {
                    assert_eq!(read(response.unwrap()).await.status, 401);
                }
            }
        }
        until_metric(gateway, "gateway_route_in_flight{route=\"default\"} 0").await;
    }
}

/// Returns how many requests of a batch reach the server before the later request of another
/// client is answered. All of them must succeed.
async fn ahead_of_another_client(gateway: &Gateway, server: &Upstream, size: usize) -> usize {
    let before = server.requests();
    let batch = send_batch(gateway, "/", size).await;
    // A sleep would let the whole batch pass.
    let first_arrival = async {
        while server.requests() == before {
            yield_now().await;
        }
    };
    timeout(Duration::from_secs(20), first_arrival).await.unwrap();

    let other = request("/").body(full("")).unwrap();
    assert_eq!(send_from([127, 0, 0, 2], gateway.address(), other).await.status(), 200);
    let ahead = server.requests() - before - 1;

    for response in join_all(batch).await {
        assert_eq!(read(response.unwrap()).await.body, "ok");
    }
    ahead.try_into().unwrap()
}

/// Sends concurrent requests over HTTP/2. Dropping a future cancels its request.
async fn send_batch(
    gateway: &Gateway,
    path: &str,
    size: usize,
) -> Vec<impl Future<Output = hyper::Result<Response<Incoming>>> + use<>> {
    let mut connections = join_all((0..size / STREAMS).map(|_| http2(gateway.address()))).await;
    (0..size).map(|number| connections[number / STREAMS].send_request(target(path))).collect()
}
