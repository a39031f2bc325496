//! Tests zero-downtime restarts with SIGUSR2, while clients are using the gateway.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::ChildStdout;

use crate::support::{Upstream, console_request, free_address, full, read, request, send_from};

/// A gateway process and the processes that replace it, which all write to the same output.
struct Program {
    id: u32,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Program {
    async fn start(config: &std::path::Path) -> Self {
        let mut process = tokio::process::Command::new(env!("CARGO_BIN_EXE_gateway"))
            .arg("--config")
            .arg(config)
            .env("NO_COLOR", "1")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut program = Self { id: process.id().unwrap(), lines };
        program.line("console ").await;
        program
    }

    /// Waits for a line that contains this text.
    async fn line(&mut self, text: &str) -> String {
        let line = async {
            loop {
                let line = self.lines.next_line().await.unwrap().expect("the program runs");
                if line.contains(text) {
                    return line;
                }
            }
        };
        let line = tokio::time::timeout(Duration::from_secs(30), line).await;
        line.unwrap_or_else(|_| panic!("timed out waiting for {text:?}"))
    }

    fn signal(&self, signal: &str) {
        let status = Command::new("kill").args([signal, &self.id.to_string()]).status();
        assert!(status.unwrap().success());
    }

    /// Sends SIGUSR2 to start a new process, and waits until the old process begins to stop.
    async fn restart(&mut self) {
        self.signal("-USR2");
        let line = self.line("started a new process").await;
        self.id = line.rsplit_once("id=").unwrap().1.parse().unwrap();
        self.line("stopping").await;
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = Command::new("kill").args(["-KILL", &self.id.to_string()]).status();
    }
}

fn config(listen: SocketAddr, upstream: &Upstream) -> String {
    format!(
        "listen = \"{listen}\"\nconsole.listen = \"127.0.0.1:0\"\nlimit.rate = \"1000000/s\"\n\
         [[upstream]]\nid = \"a\"\nurl = \"http://{}\"\n",
        upstream.address
    )
}

/// Sends up to `count` requests over one connection, and stops early if the gateway asks to close
/// it. Returns the number of requests sent.
async fn send_over_one_connection(to: SocketAddr, count: u32, pause: Duration) -> u32 {
    let stream = TcpStream::connect(to).await.unwrap();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);

    for sent in 1..=count {
        let response = sender.send_request(request("/").body(full("")).unwrap()).await.unwrap();
        assert_eq!(response.status(), 200);
        let is_last = response.headers().get("connection").is_some_and(|value| value == "close");
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "a");
        if is_last {
            return sent;
        }
        tokio::time::sleep(pause).await;
    }
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_loses_no_request() {
    let upstream = Upstream::named("a").await;
    let address = free_address(1);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config(address, &upstream)).unwrap();
    let mut program = Program::start(file.path()).await;

    let is_done = Arc::new(AtomicBool::new(false));
    let total = Arc::new(AtomicU32::new(0));
    let clients = [(1, 0), (1, 0), (u32::MAX, 0), (u32::MAX, 3), (u32::MAX, 50)];
    let clients = clients.map(|(count, pause)| {
        let is_done = Arc::clone(&is_done);
        let total = Arc::clone(&total);
        tokio::spawn(async move {
            while !is_done.load(Ordering::Relaxed) {
                // Limit the requests per connection. After the last restart, no response asks to
                // close the connection, so without a limit, this task would never finish.
                let count = count.min(200);
                let sent = send_over_one_connection(address, count, Duration::from_millis(pause));
                total.fetch_add(sent.await, Ordering::Relaxed);
            }
        })
    });

    for _ in 0..5 {
        program.restart().await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    is_done.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.unwrap();
    }
    assert!(total.load(Ordering::Relaxed) > 500, "{total:?} requests");
}

#[tokio::test]
async fn the_old_process_keeps_serving_if_the_new_one_fails_to_start() {
    let upstream = Upstream::named("a").await;
    let address = free_address(2);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config(address, &upstream)).unwrap();
    let mut program = Program::start(file.path()).await;

    std::fs::write(&file, "listen = 7").unwrap();
    program.signal("-USR2");
    program.line("the new process failed, so this one continues").await;
    assert_eq!(send_over_one_connection(address, 3, Duration::ZERO).await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_preserves_registered_upstreams_and_their_drained_state() {
    const TOKEN: &str = "the-token-of-default";
    let a = Upstream::named("a").await;
    let other = Upstream::named("other").await;
    let address = free_address(3);
    let console = free_address(4);
    let config = format!(
        "listen = '{address}'\nconsole = {{ listen = '{console}', token = 'for-commands' }}\n\
         health = {{ timeout = '1m', unhealthy_after = 2 }}\ntimeouts.shutdown_delay = '500ms'\n\
         cluster.default = {{ token = '{TOKEN}', lease = '1h' }}\n\
         [[upstream]]\nid = 'drained'\nurl = 'http://{}'\n",
        other.address
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &config).unwrap();
    let mut program = Program::start(file.path()).await;

    let ask = async |method, path: &str, token: &str, body: String| {
        let request =
            console_request(method, path).header("authorization", format!("Bearer {token}"));
        let answer =
            read(send_from([127, 0, 0, 1], console, request.body(full(body)).unwrap()).await);
        let answer = answer.await;
        assert!(answer.status.is_success(), "{answer:?}");
        answer.body
    };
    let register = async |id: &str, port: u16| {
        ask("PUT", &format!("/services/default/{id}"), TOKEN, format!("{{\"port\":{port}}}")).await
    };
    let upstreams = async || ask("GET", "/upstreams", "", String::new()).await;

    register("a", a.address.port()).await;
    register("drained", other.address.port()).await;
    for id in ["drained", "default.drained"] {
        ask("POST", &format!("/upstreams/{id}/drain"), "for-commands", String::new()).await;
    }

    // Register servers during the restart. Both processes accept connections for a while, so the
    // old process must pass on the registrations that it still receives.
    program.restart().await;
    for port in 1..=20 {
        register(&format!("late{port}"), port).await;
    }
    program.line("has handed over").await;
    let late = async || upstreams().await.matches("\"default.late").count();
    testing::until("all registrations", async || late().await == 20).await;

    // Nothing listens on the ports of these 20 servers, so they become unhealthy. After the next
    // restart, the new process must show them as unhealthy even before it has run its own health
    // checks.
    let unhealthy = async || upstreams().await.matches("\"unhealthy\"").count();
    testing::until("the checks fail", async || unhealthy().await == 20).await;
    program.restart().await;
    program.line("has handed over").await;
    assert_eq!(unhealthy().await, 20);
    for _ in 0..10 {
        send_over_one_connection(address, 1, Duration::ZERO).await;
    }

    std::fs::write(&file, config.replace(TOKEN, "a-token-that-nobody-stole")).unwrap();
    program.restart().await;
    program.line("has handed over").await;
    assert!(!upstreams().await.contains("\"default."), "a new token ends the registrations");
}
