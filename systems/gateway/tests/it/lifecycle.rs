use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gateway::{Config, Gateway};
use http::StatusCode;
use http_body_util::BodyExt;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::Command;

use crate::memory::{self, frame};
use crate::support::{
    Upstream, config, console_request, full, gateway, read, request, send_from, text,
};

const CLIENT: [u8; 4] = [127, 0, 0, 1];

#[tokio::test]
async fn shutdown_lets_in_flight_requests_finish() {
    let arrived = Arc::new(tokio::sync::Notify::new());
    let notify = Arc::clone(&arrived);
    let server = Upstream::start(move |_| {
        notify.notify_one();
        async {
            tokio::time::sleep(Duration::from_millis(400)).await;
            text("done")
        }
    })
    .await;
    let gateway = gateway("", &[server.address]).await;

    let address = gateway.address();
    let running = tokio::spawn(send_from(CLIENT, address, request("/").body(full("")).unwrap()));
    let idle = TcpStream::connect(address).await.unwrap();
    arrived.notified().await;

    let started = Instant::now();
    let stopping = tokio::spawn(gateway.stop());
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(TcpStream::connect(address).await.is_err(), "the port is closed");
    let answer = read(running.await.unwrap()).await;
    assert_eq!((answer.status, answer.body.as_str()), (StatusCode::OK, "done"));
    assert!(stopping.await.unwrap());
    assert!(started.elapsed() < Duration::from_secs(5), "idle connections are closed at once");
    drop(idle);
}

#[tokio::test]
async fn closing_an_http2_connection_does_not_truncate_its_last_response() {
    const LENGTH: usize = 1 << 20;
    const DATA: u8 = 0;
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;
    const WINDOW_UPDATE: u8 = 8;

    for is_stopping in [true, false] {
        let server = Upstream::start(async |_| http::Response::new(full(vec![0; LENGTH]))).await;
        let gateway = gateway("[timeouts]\nshutdown = '1m'", &[server.address]).await;

        // Use a small receive buffer, so that the end of the response is still in the gateway's
        // socket when the gateway closes the connection.
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(16 << 10).unwrap();
        let mut client = socket.connect(gateway.address()).await.unwrap();
        client.write_all(&memory::http2(1 << 30, |_| Vec::new())).await.unwrap();
        client.write_all(&memory::request(1, "GET", "/", &[])).await.unwrap();
        testing::until("the request runs", async || server.requests() == 1).await;

        if is_stopping {
            tokio::spawn(gateway.stop());
        } else {
            client.write_all(&frame(GOAWAY, 0, 0, &[0; 8])).await.unwrap();
        }

        let mut received = 0;
        while received < LENGTH {
            let mut head = [0; 9];
            client.read_exact(&mut head).await.unwrap();
            let mut content = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
            client.read_exact(&mut content).await.unwrap();

            let reply = match head[3] {
                PING => frame(PING, 1, 0, &content),
                DATA => {
                    received += content.len();
                    frame(WINDOW_UPDATE, 0, 0, &1_u32.to_be_bytes())
                }
                _ => continue,
            };
            client.write_all(&reply).await.unwrap();
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

#[tokio::test]
async fn new_connections_are_served_during_the_shutdown_delay() {
    let server = Upstream::named("a").await;
    let gateway = gateway("[timeouts]\nshutdown_delay = '1h'\n", &[server.address]).await;
    let address = gateway.address();

    assert!(tokio::time::timeout(Duration::from_millis(200), gateway.stop()).await.is_err());
    assert_eq!(
        send_from(CLIENT, address, request("/").body(full("")).unwrap()).await.status(),
        200
    );
}

#[tokio::test]
async fn shutdown_waits_for_the_first_request_on_an_already_accepted_connection() {
    for (is_console, line, status) in
        [(false, "GET /", 200), (true, "POST /upstreams/a/drain", 200), (true, "POST /reload", 503)]
    {
        let server = Upstream::named("a").await;
        let gateway = gateway("", &[server.address]).await;
        let address = if is_console { gateway.console_address() } else { gateway.address() };
        let token = gateway.console_token().to_owned();

        // Open `early`, and then complete a request on a second connection. Connections are
        // accepted in order, so the response proves that the gateway has accepted `early` too.
        let mut early = TcpStream::connect(address).await.unwrap();
        let check = console_request("GET", "/healthz").body(full("")).unwrap();
        read(send_from(CLIENT, address, check).await).await;

        let stopping = tokio::spawn(gateway.stop());
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(!stopping.is_finished(), "the process would have ended");

        let headers =
            format!("host: localhost\r\nauthorization: Bearer {token}\r\nconnection: close");
        let request = format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n");
        early.write_all(request.as_bytes()).await.unwrap();

        let mut response = String::new();
        early.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{line}: {response:?}");
    }
}

#[tokio::test]
async fn shutdown_cancels_requests_that_outlast_the_shutdown_timeout() {
    let server = Upstream::start(|_| async { std::future::pending().await }).await;
    let gateway = gateway("[timeouts]\nshutdown = \"200ms\"\n", &[server.address]).await;
    let address = gateway.address();

    let running = tokio::spawn(async move {
        let stream = TcpStream::connect(address).await.unwrap();
        let io = hyper_util::rt::TokioIo::new(stream);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
        tokio::spawn(connection);
        sender.send_request(request("/").body(full("")).unwrap()).await
    });
    while server.requests() == 0 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    let started = Instant::now();
    assert!(!gateway.stop().await);
    assert!(started.elapsed() < Duration::from_secs(3));
    assert!(running.await.unwrap().is_err());
}

#[tokio::test]
async fn stopping_ends_the_dashboards_event_stream() {
    let server = Upstream::named("a").await;
    let gateway = gateway("", &[server.address]).await;

    let events = console_request("GET", "/events").body(full("")).unwrap();
    let mut events = send_from(CLIENT, gateway.console_address(), events).await.into_body();
    let first = events.frame().await.unwrap().unwrap().into_data().unwrap();
    assert!(first.starts_with(b"event: history\n"), "{first:?}");

    let stopping = tokio::spawn(gateway.stop());
    let rest = tokio::time::timeout(Duration::from_secs(3), events.collect()).await;
    rest.expect("the stream ends").unwrap();
    assert!(stopping.await.unwrap());
}

/// Closing a terminal sends SIGHUP. This test also checks that the printed link to the console
/// contains a valid token.
#[cfg(unix)]
#[tokio::test]
async fn sighup_stops_the_demo_gracefully() {
    let mut process = Command::new(env!("CARGO_BIN_EXE_gateway"))
        .args("--listen 127.0.0.1:0 --console 127.0.0.1:0 --traffic off".split(' '))
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();

    let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let link = loop {
        let line = lines.next_line().await.unwrap().unwrap();
        if let Some(link) = line.strip_prefix("console  http://") {
            break link.to_owned();
        }
    };

    let (address, token) = link.split_once("/#token=").unwrap();
    let drain = console_request("POST", "/upstreams/good/drain")
        .header("authorization", format!("Bearer {token}"))
        .body(full(""))
        .unwrap();
    let answer = send_from(CLIENT, address.parse().unwrap(), drain).await;
    assert_eq!(answer.status(), StatusCode::OK);
    drop(answer);

    let id = process.id().unwrap().to_string();
    assert!(Command::new("kill").args(["-HUP", &id]).status().await.unwrap().success());
    let exit = tokio::time::timeout(Duration::from_secs(5), process.wait()).await;
    assert!(exit.unwrap().unwrap().success(), "the signal did not kill it");
}

#[tokio::test]
async fn the_error_for_an_address_in_use_names_the_address_and_its_option() {
    let server = Upstream::named("a").await;
    let first = gateway("", &[server.address]).await;

    let mut second = config("", &[server.address]);
    second.console.listen = first.console_address();
    let error = Gateway::start(second).await.unwrap_err().to_string();
    assert!(error.contains(&first.console_address().to_string()), "{error}");
    assert!(error.contains("`console.listen`"), "{error}");
}

/// A minimal valid configuration, which has just one upstream.
pub(crate) const UPSTREAM: &str = "[[upstream]]\nid = \"a\"\nurl = \"http://127.0.0.1:9000\"\n";

/// Asserts that a configuration is rejected with an error that points at `line` and contains `key`
/// and `hint`.
#[track_caller]
pub(crate) fn refuses(text: &str, line: usize, key: &str, hint: &str) {
    let error = Config::parse("gateway.toml", text).expect_err("it was accepted").to_string();
    assert!(error.contains(&format!("--> gateway.toml:{line}:")), "{error}");
    assert!(error.contains(key) && error.contains('^'), "{error}");
    assert!(error.contains(hint), "{hint:?} is missing in:\n{error}");
}

#[test]
fn configuration_errors_show_the_line_and_what_is_expected() {
    for (section, option, hint) in [
        ("limit", "rate = \"10/foo\"", "10/foo"),
        ("limit", "rat = \"10/s\"", "did you mean `rate`?"),
        ("limit", "rate = \"lag 10/s\"", "leaky, fixed, sliding, log"),
        ("limit", "max_keys = 0", "1 or more"),
        ("limit", "name = \"\"", "1 to 128"),
        ("health", "interval = \"0s\"", "more than 0s"),
        ("health", "interval = \"5 parsecs\"", "ms"),
        ("health", "path = \"healthz\"", "/healthz"),
        ("health", "type = 'grpc'", "http2 = true"),
        ("health", "host = 'http://a/'", "shop.example"),
        ("health", "unhealthy_after = 0", "a whole number, 1 or more"),
        ("balance", "algorithm = \"best\"", "least_connections"),
        ("balance", "algorithm = \"ip_hash\"", "hash = \"client\""),
        ("balance", "algorithm = \"least_response_time\"", "peak_ewma, which"),
        ("balance", "algorithm = \"weighted_round_robin\"", "round_robin, which"),
        ("balance", "hash = \"color\"", "path"),
        ("policy.breaker", "consecutive_failures = 0", "1"),
        ("policy.retry", "backoff = \"soon\"", "exponential"),
        ("ejection", "max_share = 1.5", "0 to 1"),
        (
            "ejection",
            "failure_rate = 0.5",
            "unknown option `failure_rate`, expected one of `failures`",
        ),
        ("ejection", "window = 10", "unknown option `window`, expected one of `failures`"),
        ("client", "ipv6_prefix = 0", "128"),
        ("client", "trusted_proxies = [\"10.0.0.0/99\"]", "0 to 32"),
        ("console", "token = \"short\"", "8 or more"),
    ] {
        let key = option.split(' ').next().unwrap();
        refuses(&format!("{UPSTREAM}[{section}]\n{option}\n"), 5, key, hint);
    }

    refuses(&format!("listen = \"8080\"\n{UPSTREAM}"), 1, "listen", "socket address");
    refuses(&format!("{UPSTREAM}{UPSTREAM}"), 5, "id", "unique id");
    for url in ["http://a:1/api", "http://me@a:1", "a:1", "ftp://a", "http://a:0"] {
        let text = format!("[[upstream]]\nid = \"a\"\nurl = \"{url}\"\n");
        refuses(&text, 3, "url", "expected http://host:port");
    }
}

#[test]
fn options_omitted_from_a_config_section_keep_their_defaults() {
    let text = format!("{UPSTREAM}[ejection]\nfailures = 50\n");
    let ejection = Config::parse("gateway.toml", &text).unwrap().ejection;
    let expected = Config::default().ejection.failures(50);
    assert_eq!(ejection, expected);
}

#[test]
fn config_errors_name_the_missing_option_or_file() {
    let error = |text| Config::parse("gateway.toml", text).unwrap_err().to_string();
    assert!(error("[[upstream]]\nid = \"a\"\n").contains("missing field `url`"));
    assert!(error("").contains("missing `[[upstream]]`"));
    let error = Config::load("no/such.toml".as_ref()).unwrap_err().to_string();
    assert!(error.contains("no/such.toml"), "{error}");
}

#[test]
fn the_example_config_file_matches_the_defaults() {
    let text = include_str!("../../gateway.toml");
    let shown = Config::parse("gateway.toml", text).unwrap_or_else(|error| panic!("{error}"));
    let default = Config { upstreams: shown.upstreams.clone(), ..Config::default() };
    assert_eq!(format!("{shown:?}"), format!("{default:?}"));
}
