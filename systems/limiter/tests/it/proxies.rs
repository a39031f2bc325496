//! Tests the `Caddyfile` and the `nginx.conf` that come with the service, in real Caddy and nginx
//! processes.

use std::assert_matches;

use http::HeaderMap;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::node::{EXAMPLE_RULES, Node};
use crate::servers::Server;

const CADDY: &str = "caddy run --adapter caddyfile --config config";
const NGINX: &str = "nginx -e stderr -p . -c config";

/// The parts from which the tests build different spellings of a login request. For each part,
/// there is a server or framework that still routes the request to `POST /login`.
const METHODS: [&str; 2] = ["POST", "post"];
const PREFIXES: [&str; 7] = ["/", "//", "/%2f", "/./", "/x/../", "/x/%2e%2e%2F", "http://a/"];
const NAMES: [&str; 3] = ["login", "LOGIN", "%6cogin"];
const SUFFIXES: [&str; 4] = ["", "/", "?deny=403", ";x=1"];

/// Headers with which a client could try to fool the limiter. Each one either lies about the
/// client's address or the request, or asks the proxy to drop a header that the limiter needs.
const LIES: [&str; 7] = [
    "X-Forwarded-For: 10.0.0.1",
    "X-Real-IP: 10.0.0.2",
    "Forwarded: for=10.0.0.3",
    "X-Forwarded-Uri: /",
    "X-Forwarded-Method: GET",
    "Connection: X-Forwarded-For",
    "Connection: X-Forwarded-Uri, X-Forwarded-Method",
];

/// Headers that the proxy must remove. Each of them can make a service behind the proxy see a
/// different request than the one that the limiter has checked.
const OVERRIDES: [(&str, &str); 10] = [
    ("script_name", "/x"),
    ("x_api_key", "key"),
    ("x.api.key", "key"),
    ("x-user", "ada"),
    ("x-original-url", "/login"),
    ("x-rewrite-url", "/login"),
    ("x-http-method", "POST"),
    ("x-http-method-override", "POST"),
    ("x-method-override", "POST"),
    ("upgrade", "h2c"),
];

#[tokio::test]
async fn no_request_evades_the_rate_limit_behind_caddy_with_the_example_caddyfile() {
    // Expect 200 for the path `/a<b`, because Caddy escapes the `<`, so the service accepts it.
    cannot_be_evaded(CADDY, include_str!("../../Caddyfile"), 200).await;
}

#[tokio::test]
async fn no_request_evades_the_rate_limit_behind_nginx_with_the_example_config() {
    // Expect 400 for the path `/a<b`. That status shows that the request passed the limiter and
    // reached the service behind nginx. If the limiter had rejected the path, nginx would respond
    // with 429 or 500.
    cannot_be_evaded(NGINX, &nginx_conf(), 400).await;
}

#[tokio::test]
async fn nginx_responds_with_500_if_the_limiter_does_not_trust_its_address() {
    let node = Node::start(EXAMPLE_RULES, "--trust 10.0.0.0/8").await;
    let Some(proxy) = start_proxy(&node, NGINX, &nginx_conf()).await else { return };
    assert_eq!(send(&proxy, "GET /", "").await, 500);
}

#[tokio::test]
async fn clients_get_503_behind_either_proxy_if_the_limiter_fails_closed() {
    let Some(redis) = Server::redis().await else { return };
    let node = Node::start(EXAMPLE_RULES, &format!("{} --when-down deny", redis.options())).await;
    redis.signal("-KILL");

    for (command, config) in [(NGINX, &*nginx_conf()), (CADDY, include_str!("../../Caddyfile"))] {
        let Some(proxy) = start_proxy(&node, command, config).await else { return };
        let response = node.http.get(format!("http://{}/", proxy.address)).send().await.unwrap();

        assert_eq!(response.status(), 503, "{command}");
        assert_eq!(response.headers()["retry-after"], "1", "{command}");
        assert!(!response.headers().contains_key("ratelimit"), "{command}");
    }
}

fn nginx_conf() -> String {
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path t;"));
    let http = format!("access_log off; {}\n{}", paths.concat(), include_str!("../../nginx.conf"));
    format!("daemon off; master_process off; pid pid; events {{}} http {{ {http} }}")
}

/// Checks that no request gets past the login limit behind this proxy. `odd_status` is the status
/// that the service is expected to return for the path `/a<b`.
async fn cannot_be_evaded(command: &str, config: &str, odd_status: u16) {
    // Change the example rules so that only the login limit can deny a request, and so that it does
    // not refill during the test.
    let rules = EXAMPLE_RULES.replace("log 5/min", "log 5/day").replace("20/s burst 100", "9999/s");
    let node = Node::start(&rules, "").await;
    let Some(proxy) = start_proxy(&node, command, config).await else { return };

    let url = format!("http://{}/login", proxy.address);
    for _ in 0..5 {
        assert_eq!(node.http.post(&url).body("password").send().await.unwrap().status(), 200);
    }
    let denied = node.http.post(&url).body("password").send().await.unwrap();
    assert_eq!(denied.status(), 429);
    assert_eq!(denied.headers()["ratelimit-policy"], "\"login\";q=5;w=86400");
    assert_matches!(denied.headers()["retry-after"].to_str().unwrap().parse(), Ok(1..=86_400));

    let mut forgeries = LIES.iter().cycle();
    for method in METHODS {
        for target in spellings() {
            let line = format!("{method} {target}");
            let forged = forgeries.next().unwrap();
            let status = send(&proxy, &line, &format!("{forged}\r\n")).await;
            // Also accept 400 for `post`, because nginx itself rejects a lowercase method.
            assert!(
                status == 429 || (status, method) == (400, "post"),
                "{line}, {forged}: {status}"
            );
        }
    }

    for (name, value) in OVERRIDES {
        let headers = format!("Connection: Upgrade\r\n{name}: {value}\r\n");
        assert_eq!(send(&proxy, "POST /x/login", &headers).await, 200, "{name}");
    }
    assert_eq!(node.status().await["counts"]["users"], serde_json::json!([0, 0]));

    assert_eq!(send(&proxy, "GET /login", "").await, 200);
    assert_eq!(send(&proxy, "POST /a<b", "").await, odd_status);
}

fn spellings() -> impl Iterator<Item = String> {
    let paths = PREFIXES.into_iter().flat_map(|prefix| NAMES.map(|name| [prefix, name].concat()));
    paths.flat_map(|path| SUFFIXES.map(|suffix| [&path, suffix].concat()))
}

/// Starts a proxy, and behind it a service that answers 418 if it sees one of the [`OVERRIDES`].
async fn start_proxy(node: &Node, command: &str, config: &str) -> Option<Server> {
    let answer = async |headers: HeaderMap, _body: String| {
        let is_misled = OVERRIDES.iter().any(|(name, _)| headers.contains_key(*name));
        if is_misled { http::StatusCode::IM_A_TEAPOT } else { http::StatusCode::OK }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let service = listener.local_addr().unwrap().to_string();
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());

    let limiter = node.program.url("").replace("http://", "");
    let config = config.replace("127.0.0.1:3000", &service).replace("127.0.0.1:7300", &limiter);
    Server::start(command, &config).await
}

/// Sends a request with exactly this method and target, and returns the status. reqwest cannot be
/// used here, because it would normalize the target.
async fn send(proxy: &Server, line: &str, headers: &str) -> u16 {
    let mut stream = TcpStream::connect(&proxy.address).await.unwrap();
    let request = format!("{line} HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();

    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).await.unwrap();
    String::from_utf8_lossy(&start).rsplit(' ').next().unwrap().parse().unwrap()
}
