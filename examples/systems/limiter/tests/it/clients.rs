//! Clients that others wrote.

use testing::{client, program, python};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::node::{EXAMPLE_RULES, Node};
use crate::servers::Server;

/// `odd_status` is the answer of the service to the path `/a<b`, which depends on whether the proxy escapes it.
async fn limits_logins(command: &str, config: &str, odd_status: u16) {
    let node = Node::start(EXAMPLE_RULES, "").await;
    let config =
        config.replace("127.0.0.1:7300", node.program.url("").trim_start_matches("http://"));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = config.replace("127.0.0.1:3000", &listener.local_addr().unwrap().to_string());
    let service = axum::Router::new().fallback(async |_body: String| "ok");
    tokio::spawn(axum::serve(listener, service).into_future());
    let Some(proxy) = Server::start(command, &config).await else { return };
    let url = format!("http://{}/login?deny=403", proxy.address);
    for attempt in 1..=7 {
        let lying = node.http.post(&url).header("x-forwarded-for", format!("10.0.0.{attempt}"));
        let lying = lying.header("x-forwarded-uri", "/").header("x-forwarded-method", "GET");
        let response = lying.body("password").send().await.unwrap();
        assert_eq!(response.status(), if attempt <= 5 { 200 } else { 429 });
        if attempt > 5 {
            assert_eq!(response.headers()["ratelimit-policy"], "\"login\";q=5;w=60");
            assert!(matches!(
                response.headers()["retry-after"].to_str().unwrap().parse(),
                Ok(1..=60)
            ));
        }
    }
    // Flask would route the first spelling to `/login`, and Express the second.
    for (path, status) in [("/%2flogin", 429), ("/LOGIN", 429), ("/a<b", odd_status)] {
        assert_eq!(status_of_post(&proxy.address, path).await, status, "{path}");
    }
    assert_eq!(node.http.get(&url).send().await.unwrap().text().await.unwrap(), "ok");
}

/// Sends the path as it is, which reqwest does not.
async fn status_of_post(address: &str, path: &str) -> u16 {
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let request = format!("POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();

    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).await.unwrap();
    String::from_utf8_lossy(&start).rsplit(' ').next().unwrap().parse().unwrap()
}

#[tokio::test]
async fn caddy() {
    limits_logins(
        "caddy run --adapter caddyfile --config config",
        include_str!("../../Caddyfile"),
        200,
    )
    .await;
}

#[tokio::test]
async fn nginx() {
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path t;"));
    let http = format!("access_log off; {}\n{}", paths.concat(), include_str!("../../nginx.conf"));
    let config = format!("daemon off; master_process off; pid pid; events {{}} http {{ {http} }}");
    // If the limiter refused the path with 400, nginx would answer with 500.
    limits_logins("nginx -e stderr -p . -c config", &config, 400).await;
}

#[tokio::test]
async fn redis_cli_and_redis_benchmark() {
    let node = Node::start(EXAMPLE_RULES, "").await;
    let run = |name, arguments: &str| {
        program(
            name,
            &["-p", &node.resp].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>(),
        )
    };
    let Some(reply) = run("redis-cli", "CL.THROTTLE ada 4 5 60") else { return };
    assert_eq!(reply, "0\n5\n4\n-1\n12\n");
    run("redis-benchmark", "-n 100 -t ping");
    run("redis-benchmark", "-n 500 CL.THROTTLE bob 999 1 3600");
    assert_eq!(node.throttle::<[i64; 5]>("bob 999 1 3600 0").unwrap()[2], 500);
}

#[tokio::test]
async fn ioredis_and_redis_py() {
    let node = Node::start(EXAMPLE_RULES, "").await;
    client("limiter.mjs", &[&node.resp]);
    python("limiter.py", &["redis"], &[&node.resp]);
}

#[tokio::test]
async fn chromium() {
    let node = Node::start(&EXAMPLE_RULES.replace("1/s burst 5", "5/day"), "").await;
    client("limiter-page.mjs", &[&node.program.url("/")]);
}
