//! The rate limit, timeout, and bulkhead layers together, with real connections and clients that
//! disconnect at any time.

use std::net::SocketAddr;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::routing::{any, get, post};
use axum::{Router, http};
use futures_util::future::join_all;
use futures_util::stream;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tower_http::compression::CompressionLayer;
use tower_http::cors::CorsLayer;
use tower_http::limit::RequestBodyLimitLayer;
use tower_http::trace::TraceLayer;
use voussoir_breaker::Bulkhead;
use voussoir_ratelimit::{RateLimiter, TokenBucket};
use voussoir_tower::{BulkheadLayer, TimeoutLayer};

use crate::support::serve;

const PERMITS: u32 = 50;
const LIMIT: u32 = 10_000;

/// A test service behind three of our server layers, and four from tower-http.
struct Service {
    app: Router,
    bulkhead: Bulkhead,
    limiter: RateLimiter,
}

impl Service {
    fn new() -> Self {
        let bulkhead = Bulkhead::builder(PERMITS).queue(1_000, Duration::MAX).build();
        let limiter = RateLimiter::new(TokenBucket::per_day(1).burst(LIMIT));
        let slow = || async {
            sleep(Duration::from_millis(20)).await;
            "slow"
        };

        let app = Router::new()
            .route("/prices", get("x".repeat(1_008)))
            .route("/slow", get(slow))
            .route("/upload", post(|body: Bytes| async move { body.len().to_string() }))
            .route("/download", get(download))
            .route("/echo", any(echo))
            .layer(BulkheadLayer::new(bulkhead.clone()))
            .layer(TimeoutLayer::new(Duration::from_mins(1)))
            .layer(crate::support::limit_all(limiter.clone()))
            .layer(RequestBodyLimitLayer::new(1 << 20))
            .layer(CompressionLayer::new())
            .layer(CorsLayer::permissive())
            .layer(TraceLayer::new_for_http());
        Self { app, bulkhead, limiter }
    }

    /// Returns how many requests the limiter has counted.
    fn counted(&self) -> u32 {
        // `peek` reports what would remain after one more request, so subtract that request.
        LIMIT - 1 - self.limiter.peek("all").remaining()
    }

    /// Waits until all of the bulkhead's permits are free again. Panics after 20 s.
    async fn becomes_idle(&self) {
        let idle = async {
            while self.bulkhead.available() < PERMITS {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(20), idle).await.expect("permits are missing");
    }
}

/// Answers with 4 MiB in small chunks.
async fn download() -> Body {
    let parts = (0..1_024).map(|_| Ok::<_, !>(Bytes::from_static(&[7; 4_096])));
    Body::from_stream(stream::iter(parts))
}

/// Upgrades the connection, as a WebSocket would, and echoes all bytes back.
async fn echo(mut request: Request<Body>) -> Response<Body> {
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        let (mut reader, mut writer) = split(TokioIo::new(upgrade.await.unwrap()));
        copy(&mut reader, &mut writer).await
    });
    let response = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
    response.header("connection", "upgrade").header("upgrade", "echo").body(Body::empty()).unwrap()
}

/// Sends the text of a request, and reads until the response contains `end`.
async fn talk(stream: &mut TcpStream, request: &str, end: &str) -> String {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    let read = async {
        while !String::from_utf8_lossy(&response).contains(end) {
            assert_ne!(stream.read_buf(&mut response).await.unwrap(), 0, "{response:?}");
        }
    };
    timeout(Duration::from_secs(20), read).await.expect("no response");
    String::from_utf8_lossy(&response).to_lowercase()
}

async fn ask(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    talk(&mut stream, request, "\r\n\r\n").await
}

#[tokio::test]
async fn upgraded_connections_work_without_holding_a_bulkhead_permit() {
    let service = Service::new();
    let address = serve(service.app.clone()).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    let upgrade = "GET /echo HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n";
    assert!(talk(&mut stream, upgrade, "\r\n\r\n").await.starts_with("http/1.1 101"));
    assert_eq!(talk(&mut stream, "hello", "hello").await, "hello");
    assert_eq!((service.bulkhead.available(), service.counted()), (PERMITS, 1));
}

#[tokio::test]
async fn no_response_header_other_than_vary_appears_twice() {
    let service = Service::new();
    let address = serve(service.app.clone()).await;
    let requests = [
        "GET /prices HTTP/1.1\r\nhost: a\r\naccept-encoding: gzip\r\n\r\n",
        "GET /prices HTTP/1.1\r\nhost: a\r\n\r\n",
        "HEAD /prices HTTP/1.1\r\nhost: a\r\n\r\n",
        "HEAD /slow HTTP/1.1\r\nhost: a\r\n\r\n",
        "OPTIONS /slow HTTP/1.1\r\nhost: a\r\n\r\n",
        "GET /missing HTTP/1.1\r\nhost: a\r\n\r\n",
        "GET /slow HTTP/1.0\r\n\r\n",
    ];

    for request in requests {
        for _ in 0..2 {
            let response = ask(address, request).await;
            let head = response.split("\r\n\r\n").next().unwrap();
            let names = head.lines().skip(1).map(|line| line.split(':').next().unwrap());
            let mut names: Vec<_> = names.filter(|name| *name != "vary").collect();
            let count = names.len();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), count, "{request}{response}");
            // `OPTIONS` gets no rate limit header, because the CORS layer answers the request
            // before the rate limiter sees it.
            assert_eq!(names.contains(&"ratelimit"), !request.starts_with("OPTIONS"), "{response}");
        }
    }

    // The response to `HEAD` must report the same length as the response to `GET`.
    let head = ask(address, requests[2]).await;
    assert!(head.contains("content-length: 1008"), "{head}");
    assert_eq!(service.counted(), 13);
}

#[tokio::test]
async fn expect_100_continue_works_through_the_stack_of_layers() {
    let service = Service::new();
    let address = serve(service.app.clone()).await;
    let upload = |length: usize| {
        format!(
            "POST /upload HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\n\
             content-length: {length}\r\n\r\n"
        )
    };

    let mut stream = TcpStream::connect(address).await.unwrap();
    assert!(talk(&mut stream, &upload(5), "\r\n\r\n").await.starts_with("http/1.1 100"));
    assert!(talk(&mut stream, "12345", "\r\n\r\n5").await.starts_with("http/1.1 200"));
    assert!(ask(address, &upload(2 << 20)).await.starts_with("http/1.1 413"));

    // Use up the limit. The client then gets status 429 instead of 100, and never sends its body.
    while service.limiter.check("all").is_allowed() {}
    assert!(ask(address, &upload(5)).await.starts_with("http/1.1 429"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_disconnects_do_not_leak_bulkhead_permits() {
    let service = Service::new();
    let address = serve(service.app.clone()).await;
    let requests = [
        "GET /slow HTTP/1.1\r\nhost: a\r\n\r\n",
        "GET /prices HTTP/1.1\r\nhost: a\r\n\r\n",
        "GET /download HTTP/1.1\r\nhost: a\r\n\r\n",
        "POST /upload HTTP/1.1\r\nhost: a\r\ncontent-length: 1000\r\n\r\n123",
        "POST /upload HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n3\r\n12",
    ];

    let clients = (0..400_usize).map(|index| async move {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(requests[index % requests.len()].as_bytes()).await.unwrap();
        let time = Duration::from_millis(index as u64 * 7 % 40);
        let _ = timeout(time, stream.read_to_end(&mut Vec::new())).await;
    });

    timeout(Duration::from_secs(20), join_all(clients)).await.unwrap();
    service.becomes_idle().await;
    assert!(service.counted() <= 400);
    assert!(ask(address, requests[1]).await.starts_with("http/1.1 200"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rate_limiter_counts_each_http2_stream_once_and_reset_streams_leak_no_permit() {
    let service = Service::new();
    let address = serve(service.app.clone()).await;
    let client = Client::builder(TokioExecutor::new()).http2_only(true).build_http::<Body>();
    let send = |path: &str| {
        let request = Request::get(format!("http://{address}{path}")).body(Body::empty()).unwrap();
        let response = client.request(request);
        async { response.await.unwrap().into_body().collect().await.unwrap().to_bytes().len() }
    };

    let slow = join_all((0..300).map(|_| send("/slow"))).await;
    assert!(slow.iter().all(|length| *length == 4));

    let prices = join_all((0..300).map(|_| send("/prices"))).await;
    assert!(prices.iter().all(|length| *length == 1_008));
    assert_eq!(send("/download").await, 4 << 20);
    assert_eq!(service.counted(), 601);

    let paths = ["/slow", "/download", "/prices"];
    let resets = (0..300_usize).map(|index| {
        let path = paths[index % paths.len()];
        let request = Request::get(format!("http://{address}{path}")).body(Body::empty()).unwrap();
        // Ignore the results. hyper closes a connection that has too many resets, so even some
        // requests that are not canceled fail.
        timeout(Duration::from_millis(index as u64 % 30), client.request(request))
    });
    join_all(resets).await;
    service.becomes_idle().await;
    assert!(ask(address, "GET /slow HTTP/1.1\r\nhost: a\r\n\r\n").await.contains("200 ok"));
}

#[tokio::test]
async fn running_requests_survive_a_graceful_shutdown() {
    let service = Service::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let server = axum::serve(listener, service.app.clone()).with_graceful_shutdown(async {
        let _ = stopped.await;
    });
    let server = tokio::spawn(server.into_future());

    let request = "GET /slow HTTP/1.1\r\nhost: a\r\n\r\n";
    let requests: Vec<_> = (0..100).map(|_| tokio::spawn(ask(address, request))).collect();
    while service.counted() < 100 {
        sleep(Duration::from_millis(1)).await;
    }

    stop.send(()).unwrap();
    for response in requests {
        assert!(response.await.unwrap().starts_with("http/1.1 200"));
    }
    timeout(Duration::from_secs(20), server).await.unwrap().unwrap().unwrap();
    assert_eq!(service.bulkhead.available(), PERMITS);
}
