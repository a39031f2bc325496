//! Checks that our layers run no `POST` twice while a server shuts down its HTTP/2 connections. One
//! test shows that reqwest's own retries can still repeat a `POST`.

mod race;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use http::Method;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use reqwest_middleware::ClientWithMiddleware;
use test_support::is_long_run;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tower::{Layer, ServiceExt};
use voussoir_tower::{PolicyLayer, ReqwestService};

use self::race::Server;
use super::clients::{HttpClient, boxed, request, retry};

fn layer() -> PolicyLayer {
    PolicyLayer::new(retry(3).build().unwrap())
}

fn reqwest() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().http2_prior_knowledge()
}

fn with_layer(client: reqwest::ClientBuilder) -> ClientWithMiddleware {
    reqwest_middleware::ClientBuilder::new(client.build().unwrap()).with(layer()).build()
}

/// Starts a server that answers the first request on each connection with a `GOAWAY` frame, which
/// says that the request was not processed. Returns the server's address and a request counter.
///
/// A client cannot trust the resulting `GOAWAY` error: in rare cases, hyper reports the same error
/// for a request that the server does process (see the `race` module).
async fn going_away() -> (SocketAddr, Arc<AtomicU32>) {
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const GOAWAY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    // The end of the frame header with which a client starts its first request: the type `HEADERS`,
    // the flags for a request without a body, and stream id 1.
    const FIRST_REQUEST: [u8; 6] = [1, 5, 0, 0, 0, 1];

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let requests = Arc::new(AtomicU32::new(0));

    let counter = Arc::clone(&requests);
    tokio::spawn(async move {
        let mut open_sockets = Vec::new();
        loop {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(&SETTINGS).await.unwrap();
            let mut received = Vec::new();
            while !received.ends_with(&FIRST_REQUEST) {
                received.push(socket.read_u8().await.unwrap());
            }

            counter.fetch_add(1, Relaxed);
            socket.write_all(&GOAWAY).await.unwrap();
            open_sockets.push(socket);
        }
    });
    (address, requests)
}

#[tokio::test]
async fn reqwest_repeats_a_post_unless_its_own_retries_are_off() {
    for (client, is_repeated) in
        [(reqwest(), true), (reqwest().retry(reqwest::retry::never()), false)]
    {
        let (address, requests) = going_away().await;

        with_layer(client).post(format!("http://{address}/")).send().await.unwrap_err();

        assert_eq!(requests.load(Relaxed) > 1, is_repeated);
    }
}

#[tokio::test]
async fn the_reqwest_service_adapter_prevents_reqwests_built_in_retries() {
    let (address, requests) = going_away().await;
    let client = layer().layer(ReqwestService::new(reqwest().build().unwrap()));

    client.oneshot(request(Method::POST, &format!("http://{address}/"), "")).await.unwrap_err();

    assert_eq!(requests.load(Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_post_runs_twice_during_http2_shutdowns_with_hyper() {
    if !is_long_run() {
        return test_support::report_skipped_test("the race needs VOUSSOIR_LONG=1");
    }
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let client: HttpClient =
        boxed(Client::builder(TokioExecutor::new()).http2_only(true).build(connector));
    let client = layer().layer(client);

    let server = Server::start().await;
    let address = server.address;
    let repeats = server.count_repeats(move |path, body| {
        let post = request(Method::POST, &format!("http://{address}{path}"), body);
        let call = client.clone().oneshot(post);
        async { drop(call.await) }
    });

    assert_eq!(repeats.await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_post_runs_twice_during_http2_shutdowns_with_reqwests_own_retries_off() {
    if !is_long_run() {
        return test_support::report_skipped_test("the race needs VOUSSOIR_LONG=1");
    }
    let client = with_layer(reqwest().retry(reqwest::retry::never()));

    let server = Server::start().await;
    let address = server.address;
    let repeats = server.count_repeats(move |path, body| {
        let call = client.post(format!("http://{address}{path}")).body(body).send();
        async { drop(call.await) }
    });

    assert_eq!(repeats.await, 0);
}
