//! HTTP/2 clients that stop reading a gRPC stream, and honest clients that come close to that.

use std::future::poll_fn;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use gateway::Gateway;
use h2::client::SendRequest;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{Request, Response};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{sleep, timeout};

use crate::pool::{in_front_of, server};

const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// More bytes than all the buffers between the client and the server can hold.
const LARGE: usize = 1 << 20;

/// A gateway whose client and server are both played by the test.
struct Scene {
    client: SendRequest<Bytes>,
    accepted: UnboundedReceiver<(Request<RecvStream>, SendResponse<Bytes>)>,
    _gateway: Gateway,
}

impl Scene {
    async fn start() -> Self {
        let (sender, accepted) = unbounded_channel();
        let server = server(move |_, stream| {
            let sender = sender.clone();
            async move {
                let mut options = h2::server::Builder::new();
                options.initial_connection_window_size(1 << 30);
                let mut connection = options.handshake(stream).await.unwrap();
                while let Some(Ok(call)) = connection.accept().await {
                    sender.send(call).unwrap();
                }
            }
        });
        let gateway = in_front_of(server.await, &format!("send = '{SEND_TIMEOUT:?}'")).await;

        let stream = TcpStream::connect(gateway.address()).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let mut options = h2::client::Builder::new();
        options.initial_connection_window_size(1 << 30);
        let (client, connection) = options.handshake(stream).await.unwrap();
        tokio::spawn(connection);

        Self { client, accepted, _gateway: gateway }
    }

    /// Starts a call whose request begins with `length` bytes. Returns the client's side and the
    /// server's side, once the client has the response headers.
    async fn call(&mut self, length: usize, is_complete: bool) -> (Side, Side) {
        let head = Request::post("http://a.test/").header("content-type", "application/grpc");
        let mut client = within("a free stream", self.client.clone().ready()).await.unwrap();
        let (response, mut upload) = client.send_request(head.body(()).unwrap(), false).unwrap();
        upload.send_data(vec![0; length].into(), is_complete).unwrap();

        let (request, mut respond) = within("the request", self.accepted.recv()).await.unwrap();
        let head = Response::builder().header("content-type", "application/grpc");
        let download = respond.send_response(head.body(()).unwrap(), false).unwrap();
        let response = within("the response", response).await.unwrap();

        let client = Side { outgoing: upload, incoming: response.into_body() };
        let server = Side { outgoing: download, incoming: request.into_body() };
        (client, server)
    }
}

/// The client's or the server's side of a call.
struct Side {
    outgoing: SendStream<Bytes>,
    incoming: RecvStream,
}

impl Side {
    fn finish_with(&mut self, length: usize) {
        self.outgoing.send_data(vec![0; length].into(), true).unwrap();
    }

    /// Reads at a speed at which `LARGE` bytes take `time`, and returns the number of bytes.
    async fn read_to_end(&mut self, time: Duration) -> usize {
        let mut received = 0;
        while let Some(data) = within("more data", self.incoming.data()).await {
            let length = data.unwrap().len();
            sleep(time * u32::try_from(length).unwrap() / u32::try_from(LARGE).unwrap()).await;
            self.incoming.flow_control().release_capacity(length).unwrap();
            received += length;
        }
        received
    }

    async fn assert_canceled(&mut self, name: &str) {
        let reset = poll_fn(|cx| self.outgoing.poll_reset(cx));
        let reason = within(&format!("the reset of the {name}"), reset).await;
        assert_eq!(reason.unwrap(), Reason::CANCEL, "{name}");
    }
}

async fn within<F: Future>(expected: &str, future: F) -> F::Output {
    timeout(Duration::from_secs(30), future).await.expect(expected)
}

/// In the last case, the upload is blocked because the server does not read it. That happens
/// whenever a server answers each message before it reads the next.
#[tokio::test]
async fn the_send_timeout_resets_both_sides_of_an_unread_stream() {
    let cases = [("complete", 5, true), ("open", 5, false), ("blocked", LARGE, false)];

    join_all(cases.map(async |(name, length, is_complete)| {
        let mut scene = Scene::start().await;
        let earlier = scene.call(5, false).await;
        let (mut client, mut server) = scene.call(length, is_complete).await;
        let later = scene.call(5, false).await;

        server.outgoing.send_data(vec![0; LARGE].into(), false).unwrap();
        server.assert_canceled(&format!("{name} request's server")).await;
        client.assert_canceled(&format!("{name} request's client")).await;

        // These calls share both connections with the canceled call, and have been quiet for longer
        // than the timeout.
        for (mut client, mut server) in [earlier, later] {
            client.finish_with(5);
            assert_eq!(server.read_to_end(Duration::ZERO).await, 10);
            server.finish_with(5);
            assert_eq!(client.read_to_end(Duration::ZERO).await, 5);
        }
    }))
    .await;
}

#[tokio::test]
async fn a_cancellation_reaches_a_server_that_is_not_reading() {
    let mut scene = Scene::start().await;
    let (mut client, mut server) = scene.call(LARGE, false).await;

    // Nothing shows when the gateway's buffers are full. If they take longer than this to fill, the
    // test still passes, but covers only an ordinary cancellation.
    sleep(Duration::from_secs(1)).await;
    client.outgoing.send_reset(Reason::CANCEL);

    let reset = poll_fn(|cx| server.outgoing.poll_reset(cx));
    within("the reset", reset).await.unwrap();
}

#[tokio::test]
async fn a_slow_reader_gets_its_whole_stream() {
    join_all([true, false].map(async |is_complete| {
        let mut scene = Scene::start().await;
        let (mut client, mut server) = scene.call(5, is_complete).await;

        server.finish_with(LARGE);
        assert_eq!(client.read_to_end(2 * SEND_TIMEOUT).await, LARGE);
    }))
    .await;
}

#[tokio::test]
async fn an_upload_continues_after_a_complete_response() {
    let mut scene = Scene::start().await;
    let (mut client, mut server) = scene.call(5, false).await;

    server.finish_with(5);
    assert_eq!(client.read_to_end(Duration::ZERO).await, 5);
    client.finish_with(LARGE);
    assert_eq!(server.read_to_end(Duration::ZERO).await, 5 + LARGE);
}
