//! Tests the server's limits, which keep one client from using up the capacity that other clients
//! need.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use common::client::Client;
use common::routes::{Routes, any, delete, get, post, put};
use common::server::{Connections, Protocol};
use common::{ClientInfo, Metrics, Objective, Server, ServerOptions, Shutdown};
use futures_util::{FutureExt, StreamExt, stream};
use http::{HeaderMap, StatusCode};
use hyper_util::rt::TokioIo;
use reqwest::{Method, RequestBuilder};
use serde_json::Value;
use testing::{status, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_util::sync::CancellationToken;

const EVE: &str = "192.0.2.1";
const ADA: &str = "192.0.2.2";

/// A server behind a trusted proxy, so that a test can choose the address of each request.
struct Site {
    address: SocketAddr,
    http: reqwest::Client,
}

impl Site {
    async fn start(options: ServerOptions, routes: impl Into<Routes>) -> Self {
        Self::start_with(options, routes, |server| server).await
    }

    async fn start_with(
        options: ServerOptions,
        routes: impl Into<Routes>,
        configure: impl FnOnce(Server) -> Server,
    ) -> Self {
        let options = ServerOptions { trust: vec!["127.0.0.1".parse().unwrap()], ..options };
        let objective = Objective { target: 0.9, within: Duration::from_secs(1) };
        let server = configure(Server::new(&options).metrics(&Metrics::new("test", objective)));
        let running = server.start(([127, 0, 0, 1], 0).into(), routes, Shutdown::default()).await;
        Self { address: running.unwrap().address(), http: reqwest::Client::new() }
    }

    /// Creates a request such as `GET /`.
    fn request(&self, client: &str, line: &str) -> RequestBuilder {
        let (method, path) = line.split_once(' ').unwrap();
        let url = format!("http://{}{path}", self.address);
        self.http.request(method.parse::<Method>().unwrap(), url).header("x-forwarded-for", client)
    }

    /// Opens a connection, and sends a request line, the usual header fields, and then `rest`.
    async fn send(&self, client: &str, line: &str, rest: &str) -> TcpStream {
        let mut socket = TcpStream::connect(self.address).await.unwrap();
        let head = format!("{line} HTTP/1.1\r\nhost: a\r\nx-forwarded-for: {client}\r\n{rest}");
        socket.write_all(head.as_bytes()).await.unwrap();
        socket
    }

    async fn text(&self, line: &str) -> String {
        self.request("192.0.2.99", line).send().await.unwrap().text().await.unwrap()
    }

    async fn assert_rejected(&self, reason: &str) {
        let metrics = self.text("GET /metrics").await;
        assert!(metrics.contains(&format!("test_rejections_total{{reason=\"{reason}\"}}")));
    }

    /// Waits until exactly `count` requests are in flight.
    async fn until_in_flight(&self, count: usize) {
        let line = format!("test_in_flight {count}\n");
        until(&line, async || self.text("GET /metrics").await.contains(&line)).await;
    }
}

fn rate(limit: &str) -> ServerOptions {
    ServerOptions { client_rate: limit.parse().unwrap(), ..ServerOptions::default() }
}

async fn read_status(socket: &mut TcpStream) -> u16 {
    let mut line = [0; 12];
    socket.read_exact(&mut line).await.unwrap();
    str::from_utf8(&line[9..]).unwrap().parse().unwrap()
}

async fn connect_from(host: u8, address: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, host], 0).into()).unwrap();
    socket.connect(address).await.unwrap()
}

#[tokio::test]
async fn every_listed_route_has_a_rate_limit_unless_it_opts_out() {
    let nested = Routes::new().route("/", get(())).route("/{id}", [get(()), delete(()).cost(3)]);
    let routes = Routes::new()
        .route("/", [get(()), post(()).cost(2)])
        .route("/expensive", get(()).cost(1000))
        .route("/upload", put(()).transfer())
        .route("/events", get(()).stream())
        .route("/any", any(()).cost(6))
        .route("/free", get(()).unlimited())
        .nest("/v1", nested)
        .fallback(());
    let site = Site::start(rate("6/day"), routes).await;

    let list: Value = serde_json::from_str(&site.text("GET /.well-known/routes").await).unwrap();
    let routes = list["routes"].as_array().unwrap();
    // The list has the 11 routes above, and the 4 monitoring routes that the server adds.
    assert_eq!((&list["complete"], routes.len()), (&true.into(), 15));

    let site = &site;
    let check = async |(number, route): (usize, &Value)| {
        let field = |name| route[name].as_str().unwrap();
        let method = field("method").replace('*', "PATCH");
        let line = format!("{method} {}", field("path").replace('*', "/other"));
        let client = format!("198.51.100.{number}");

        for _ in 0..(6 / route["cost"].as_u64().unwrap()).max(1) {
            assert_eq!(status(site.request(&client, &line)).await, 200, "{route}");
        }

        let response = site.request(&client, &line).send().await.unwrap();
        if field("kind") == "unlimited" {
            return assert_eq!(response.status(), 200);
        }
        assert_eq!(response.status(), 429, "{route}");
        assert!(response.headers()["retry-after"].to_str().unwrap().parse::<u32>().unwrap() > 1);
    };

    futures_util::future::join_all(routes.iter().enumerate().map(check)).await;
    site.assert_rejected("rate").await;
}

#[tokio::test]
async fn a_plain_axum_router_gets_default_limits_and_an_incomplete_route_list() {
    let router = axum::Router::new().route("/", axum::routing::any(()));
    let site = Site::start(rate("2/day"), router).await;

    assert_eq!(status(site.request(EVE, "POST /").body(vec![0; 300_000])).await, 413);
    assert_eq!(status(site.request(EVE, "GET /unknown")).await, 404);
    assert_eq!(status(site.request(EVE, "GET /")).await, 429);
    assert_eq!(status(site.request(EVE, "GET /healthz")).await, 200);
    assert!(site.text("GET /.well-known/routes").await.contains(r#""complete":false"#));
}

#[tokio::test]
async fn clients_in_one_network_share_a_rate_limit_unless_their_credentials_are_verified() {
    let verify = async |info: ClientInfo, headers: HeaderMap| {
        if headers.get("authorization").is_some_and(|token| token == "right") {
            info.verified("ada");
        }
        Client::current().unwrap().to_string()
    };
    let site = Site::start(rate("3/day"), Routes::new().route("/", get(verify))).await;
    let ask = async |address, token| {
        let request = site.request(address, "GET /").header("authorization", token);
        let response = request.send().await.unwrap();
        (response.status() == 200).then_some(response.text().await.unwrap())
    };

    assert_eq!(ask("2001:db8::1", "right").await.unwrap(), "network:2001:db8::/56");
    assert_eq!(ask("2001:db8::1", "right").await.unwrap(), "account:ada");
    assert!(ask("2001:db8::2", "invented").await.is_some());
    assert!(ask("2001:db8:0:7::3", "another").await.is_some());
    assert_eq!(ask("2001:db8:0:8::4", "a third").await, None);

    assert!(ask("2001:db8::1", "right").await.is_some());
    assert!(ask(ADA, "right").await.is_some());
    assert_eq!(ask(EVE, "right").await, None);
    assert!(ask(EVE, "invented").await.is_some());
}

#[tokio::test]
async fn a_running_handler_counts_against_the_concurrency_limit_after_its_client_disconnects() {
    let started = Arc::new(AtomicUsize::new(0));
    let finish = CancellationToken::new();
    let work = {
        let started = Arc::clone(&started);
        let finish = finish.clone();
        async move || {
            started.fetch_add(1, SeqCst);
            tokio::spawn(finish.cancelled_owned()).await.unwrap();
        }
    };

    let routes = Routes::new()
        .route("/work", get(work))
        .route("/", get(()))
        .route("/impatient", get(()).timeout(Duration::from_millis(200)));
    let site = Site::start(ServerOptions::default(), routes).await;

    let sockets: Vec<_> =
        stream::iter(0..50).then(|_| site.send(EVE, "GET /work", "\r\n")).collect().await;
    site.until_in_flight(50).await;
    until("the work has begun", async || started.load(SeqCst) >= 8).await;
    drop(sockets);
    site.until_in_flight(0).await;

    assert_eq!(status(site.request(EVE, "GET /impatient")).await, 503);
    assert_eq!(status(site.request(ADA, "GET /")).await, 200);
    // Only 8 of the 50 requests have started, which is the default limit for one client.
    assert_eq!(started.load(SeqCst), 8);

    finish.cancel();
    assert_eq!(status(site.request(EVE, "GET /")).await, 200);
}

#[tokio::test]
async fn a_client_that_never_reads_holds_at_most_eight_large_responses() {
    let made = Arc::new(AtomicUsize::new(0));
    let large = {
        let made = Arc::clone(&made);
        async move || {
            made.fetch_add(1, SeqCst);
            vec![0_u8; 16 << 20]
        }
    };

    let routes = Routes::new()
        .route("/large", get(large))
        .route("/", get(()))
        .route("/impatient", get(()).timeout(Duration::from_millis(200)));
    let site = Site::start(ServerOptions::default(), routes).await;

    let sockets: Vec<_> =
        stream::iter(0..50).then(|_| site.send(EVE, "GET /large", "\r\n")).collect().await;
    // Eve does not read her responses, so the first eight keep all the permits that one client can
    // have. Her other 42 requests wait for a permit.
    site.until_in_flight(42).await;

    assert_eq!(status(site.request(EVE, "GET /impatient")).await, 503);
    assert_eq!(status(site.request(ADA, "GET /")).await, 200);
    assert_eq!(made.load(SeqCst), 8);

    drop(sockets);
    assert_eq!(status(site.request(EVE, "GET /")).await, 200);
}

#[tokio::test]
async fn slow_request_bodies_do_not_occupy_handlers() {
    let options = ServerOptions { client_requests: 1, ..ServerOptions::default() };
    let site = Site::start(options, Routes::new().route("/", post(async |_: Bytes| ()))).await;

    // Send an unfinished body from each of 40 networks, which is more than the 32 handlers that
    // this server can run at once.
    let mut sockets = Vec::new();
    for network in 0..40 {
        let client = format!("198.51.100.{network}");
        sockets.push(site.send(&client, "POST /", "content-length: 2\r\n\r\na").await);
    }
    site.until_in_flight(40).await;
    assert_eq!(status(site.request(ADA, "POST /").body("ab")).await, 200);

    sockets[0].write_all(b"b").await.unwrap();
    assert_eq!(read_status(&mut sockets[0]).await, 200);
}

#[tokio::test]
async fn streams_and_upgraded_sockets_count_against_a_separate_limit_until_they_end() {
    let events = async || Body::from_stream(stream::pending::<Result<Bytes, axum::Error>>());
    let socket = async |request: Request| {
        let upgrade = hyper::upgrade::on(request);
        tokio::spawn(async { TokioIo::new(upgrade.await.unwrap()).read_u8().await });
        (StatusCode::SWITCHING_PROTOCOLS, [("upgrade", "test")])
    };

    let routes = Routes::new()
        .route("/events", get(events).stream())
        .route("/socket", get(socket).stream())
        .route("/", get(()));
    let options = ServerOptions { client_requests: 1, client_streams: 5, ..Default::default() };
    let site = Site::start(options, routes).await;

    for (client, line, accepted) in [(EVE, "GET /events", 200), (ADA, "GET /socket", 101)] {
        let open = async || {
            let mut socket = site.send(client, line, "upgrade: test\r\n\r\n").await;
            (read_status(&mut socket).await, socket)
        };
        let mut sockets: Vec<_> = stream::iter(0..6).then(|_| open()).collect().await;
        let statuses: Vec<_> = sockets.iter().map(|(status, _)| *status).collect();
        assert_eq!(statuses, [accepted, accepted, accepted, accepted, accepted, 429]);
        assert_eq!(status(site.request(client, "GET /")).await, 200);

        drop(sockets.remove(0));
        until("the permit is free", async || open().await.0 == accepted).await;
    }
    site.assert_rejected("streams").await;
}

#[tokio::test]
async fn connections_are_limited_per_network_but_a_trusted_proxy_can_open_more() {
    let options = ServerOptions { client_connections: 3, ..ServerOptions::default() };
    let site = Site::start(options, Routes::new().route("/", get(()))).await;
    let ask = async |host| {
        let mut socket = connect_from(host, site.address).await;
        socket.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        (read_status(&mut socket).await, socket)
    };

    let mut sockets: Vec<_> = stream::iter([2, 2, 2, 2, 3, 1, 1, 1, 1]).then(ask).collect().await;
    let statuses: Vec<_> = sockets.iter().map(|(status, _)| *status).collect();
    assert_eq!(statuses, [200, 200, 200, 429, 200, 200, 200, 200, 200]);
    site.assert_rejected("connections").await;

    drop(sockets.remove(0));
    until("the connection is free", async || ask(2).await.0 == 200).await;
}

#[tokio::test]
async fn the_connection_limit_per_network_also_applies_to_protocols_other_than_http() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let options = ServerOptions { client_connections: 1, ..ServerOptions::default() };

    tokio::spawn(async move {
        let serve = |mut stream: TcpStream, _| {
            async move {
                stream.write_u8(b'+').await.unwrap();
                let _ = stream.read_u8().await;
            }
            .boxed()
        };
        let connections = Connections::new(&options);
        connections.accept(listener, Protocol::Resp, &Shutdown::default(), &serve).await;
    });

    let mut sockets = Vec::new();
    for (host, expected) in [(2, b'+'), (2, b'-'), (3, b'+')] {
        let mut socket = connect_from(host, address).await;
        assert_eq!(socket.read_u8().await.unwrap(), expected);
        sockets.push(socket);
    }
}

#[tokio::test]
async fn the_uri_headers_and_body_have_size_limits() {
    let count = async |body: Body| body.into_data_stream().take(5).count().await.to_string();
    let read = async |_: Bytes| ();
    let routes = Routes::new()
        .route("/", post(read).max_body(10))
        .route("/", put(read).max_body(10).transfer())
        .route("/large", put(read).max_body(3_000_000))
        .route("/goes-on", put(count).max_body(10).transfer());
    let site = Site::start(ServerOptions::default(), routes).await;

    let text = |length| "a".repeat(length);
    let field = |name, length| format!("{name}: {}\r\n", text(length));
    let chunked = |length| {
        format!("transfer-encoding: chunked\r\n\r\n{length:x}\r\n{}\r\n0\r\n", text(length))
    };

    for (line, rest, expected) in [
        (format!("POST /?{}", text(8190)), String::new(), 200),
        (format!("POST /?{}", text(8191)), String::new(), 414),
        (format!("POST http://{}/", text(261)), String::new(), 400),
        ("POST /".into(), field("host", 260), 200),
        ("POST /".into(), field("host", 261), 400),
        ("GET /unknown".into(), field("host", 261), 400),
        ("POST /".into(), field("referer", 8192), 200),
        ("POST /".into(), field("referer", 8193), 431),
        ("POST /".into(), field("referer", 6000).repeat(3), 431),
        ("POST /".into(), "content-length: 11\r\n".into(), 413),
        ("POST /".into(), chunked(10), 200),
        ("POST /".into(), chunked(11), 413),
        ("PUT /".into(), chunked(10), 200),
        ("PUT /".into(), chunked(11), 413),
        ("PUT /goes-on".into(), chunked(11), 413),
        ("PUT /large".into(), chunked(3_000_000), 200),
    ] {
        let mut socket = site.send(EVE, &line, &format!("{rest}\r\n")).await;
        assert_eq!(read_status(&mut socket).await, expected, "{line:.20} {rest:.40}");
    }
    site.assert_rejected("head").await;
    site.assert_rejected("body").await;
}

/// Some clients, such as Python's `http.client`, send the whole request before they read the
/// response.
#[tokio::test]
async fn a_client_that_keeps_sending_a_rejected_request_still_gets_the_response() {
    let routes = Routes::new()
        .route("/", post(async |_: Bytes| ()).max_body(10))
        .route("/", put(StatusCode::FORBIDDEN).max_body(1 << 30).transfer());
    let site = Site::start(ServerOptions::default(), routes).await;

    // Send more data than the socket buffers can hold, so that the client can only finish if the
    // server keeps reading.
    let length = 8 << 20;
    let text = "a".repeat(length);
    let announced = format!("content-length: {length}\r\n\r\n{text}");
    let chunked = format!("transfer-encoding: chunked\r\n\r\n{length:x}\r\n{text}\r\n0\r\n\r\n");

    for (line, rest, expected) in [
        ("POST /", &announced, 413),
        ("POST /", &chunked, 413),
        ("PUT /", &announced, 403),
        ("PUT /", &chunked, 403),
        ("POST /", &format!("referer: {text}\r\n\r\n"), 431),
        ("POST /", &format!("no field\r\n\r\n{text}"), 400),
    ] {
        let mut socket = site.send(EVE, line, rest).await;
        assert_eq!(read_status(&mut socket).await, expected, "{line} {rest:.30}");
    }
}

#[tokio::test]
async fn every_429_and_503_says_when_to_retry() {
    let routes = Routes::new()
        .route("/429", get(StatusCode::TOO_MANY_REQUESTS))
        .route("/503", get(StatusCode::SERVICE_UNAVAILABLE))
        .route("/own", get(common::problem::too_many("tests", 7)))
        .route("/hangs", get(std::future::pending::<()>).timeout(Duration::from_millis(10)));
    let site = Site::start(ServerOptions::default(), routes).await;

    for (path, status, seconds) in
        [("/429", 429, "1"), ("/503", 503, "1"), ("/own", 429, "7"), ("/hangs", 503, "1")]
    {
        let response = site.request(ADA, &format!("GET {path}")).send().await.unwrap();
        assert_eq!(response.status(), status);
        assert_eq!(response.headers()["retry-after"], seconds);
    }
    site.assert_rejected("deadline").await;
}

#[tokio::test]
async fn readyz_fails_while_a_required_dependency_is_down_but_healthz_does_not() {
    let is_up = Arc::new(AtomicBool::new(true));
    let probe = Arc::clone(&is_up);
    let needs = |server: Server| server.needs("database", move || probe.load(SeqCst));
    let site = Site::start_with(ServerOptions::default(), Routes::new(), needs).await;
    assert_eq!(status(site.request(ADA, "GET /readyz")).await, 200);

    is_up.store(false, SeqCst);
    assert_eq!(status(site.request(ADA, "GET /readyz")).await, 503);
    assert!(site.text("GET /readyz").await.contains("database"));
    assert_eq!(status(site.request(ADA, "GET /healthz")).await, 200);
}

#[tokio::test]
async fn operators_can_turn_the_limits_off() {
    let options = ServerOptions { no_client_limits: true, ..rate("1/day") };
    let site = Site::start(options, Routes::new().route("/", get(()))).await;
    for _ in 0..3 {
        assert_eq!(status(site.request(EVE, "GET /")).await, 200);
    }
}

/// Moves tokio's clock forward.
async fn idle(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn credentials_not_verified_recently_get_a_separate_rate_limit() {
    let routes = Routes::new()
        .route("/verify", get(async |info: ClientInfo| info.verified("ada")))
        .route("/public", get(()));
    let site = Site::start(rate("3/day"), routes).await;
    let ask = |address, line, token| status(site.request(address, line).bearer_auth(token));

    for token in ["own", "stolen", "also stolen"] {
        assert_eq!(ask(ADA, "GET /verify", token).await, 200);
    }
    idle(11).await;
    assert_eq!(ask(ADA, "GET /public", "invented").await, 429);

    // These tokens were verified more than 10 s ago, and may have been revoked since, which a
    // public route would never notice. Their requests therefore share a separate rate limit of 3
    // requests, and do not use up the account's rate limit.
    for (token, expected) in
        [("stolen", 200), ("also stolen", 200), ("stolen", 200), ("also stolen", 429)]
    {
        assert_eq!(ask(EVE, "GET /public", token).await, expected);
    }
    // The first request verifies the token again, and the next three use up the account's limit.
    for expected in [200, 200, 200, 200, 429] {
        assert_eq!(ask(ADA, "GET /verify", "own").await, expected);
    }
}

#[tokio::test]
async fn transfer_routes_have_a_concurrency_limit_separate_from_ordinary_requests() {
    let download = async || Body::from_stream(stream::pending::<Result<Bytes, axum::Error>>());
    let routes = Routes::new()
        .route("/download", get(download).transfer())
        .route("/impatient", get(()).transfer().timeout(Duration::from_millis(200)))
        .route("/", get(()));
    let site = Site::start(ServerOptions::default(), routes).await;

    let mut sockets = Vec::new();
    for _ in 0..32 {
        let mut socket = site.send(ADA, "GET /download", "\r\n").await;
        assert_eq!(read_status(&mut socket).await, 200);
        sockets.push(socket);
    }
    assert_eq!(status(site.request(ADA, "GET /impatient")).await, 503);
    assert_eq!(status(site.request(ADA, "GET /")).await, 200);
}

#[tokio::test]
async fn only_a_trusted_proxy_can_keep_a_connection_idle_for_100_seconds() {
    let site = Site::start(ServerOptions::default(), Routes::new().route("/", get(()))).await;
    let ask = async |socket: &mut TcpStream| {
        socket.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(socket.read_u8().await.unwrap());
        }
    };
    let mut proxy = connect_from(1, site.address).await;
    let mut other = connect_from(2, site.address).await;
    ask(&mut proxy).await;
    ask(&mut other).await;

    idle(100).await;
    other.read_u8().await.unwrap_err();
    ask(&mut proxy).await;
}

#[test]
fn a_request_that_can_never_be_allowed_is_not_told_to_retry() {
    let limiter =
        voussoir::ratelimit::RateLimiter::new(voussoir::ratelimit::TokenBucket::per_hour(5));
    let problem = common::problem::within_limit(limiter.check_n("ada", 6), "tests").unwrap_err();

    assert_eq!((problem.status, problem.headers), (StatusCode::FORBIDDEN, Vec::new()));
}

#[test]
fn the_trust_option_rejects_a_network_that_covers_every_address() {
    use clap::{Args, Command};

    let parse = |network| {
        let command = ServerOptions::augment_args(Command::new("system"));
        command.try_get_matches_from(["system", "--trust", network])
    };

    parse("10.0.0.0/8").unwrap();
    for network in ["0.0.0.0/0", "::/0"] {
        assert!(parse(network).unwrap_err().to_string().contains("forge its address"));
    }
}
