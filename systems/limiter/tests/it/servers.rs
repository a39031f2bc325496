//! Runs third-party servers for the tests: proxies, and a Redis server that tests can pause, kill,
//! or slow down.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use testing::{installed, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// A server on a free port. It is killed when this value is dropped.
pub(crate) struct Server {
    pub(crate) address: String,
    process: Child,
    _directory: TempDir,
}

impl Server {
    /// Runs `command` in a temporary directory. First writes `config` to a file named `config`
    /// there, with port 7380 replaced by a free port. Returns `None` if the program is not
    /// installed.
    pub(crate) async fn start(command: &str, config: &str) -> Option<Self> {
        let (name, arguments) = command.split_once(' ').unwrap();
        let address = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();

        let directory = TempDir::new().unwrap();
        let port = address.port();
        let config =
            config.replace(":7380", &format!(":{port}")).replace(" 7380", &format!(" {port}"));
        std::fs::write(directory.path().join("config"), config).unwrap();

        let mut command = Command::new(name);
        command.args(arguments.split(' ')).current_dir(&directory).env("HOME", directory.path());
        let process = installed(name).then(|| command.stdout(Stdio::null()).spawn().unwrap())?;
        let server = Self { address: address.to_string(), process, _directory: directory };
        until("the server listens", || async { TcpStream::connect(address).await.is_ok() }).await;
        Some(server)
    }

    pub(crate) async fn redis() -> Option<Self> {
        Self::start("redis-server config", "bind 127.0.0.1\nport 7380\nsave ''").await
    }

    /// Returns the options with which a node uses this Redis server. The timeout is long enough
    /// that even a busy machine does not reach it.
    pub(crate) fn options(&self) -> String {
        format!("--redis redis://{} --redis-timeout 10s", self.address)
    }

    pub(crate) fn signal(&self, signal: &str) {
        let id = self.process.id().to_string();
        assert!(Command::new("kill").args([signal, &id]).status().unwrap().success());
    }

    /// Starts a TCP proxy for this server that delays each script call by `delay`, and returns the
    /// proxy's address.
    pub(crate) async fn slowed(&self, delay: Duration) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let target = self.address.clone();
        tokio::spawn(async move {
            while let (Ok((client, _)), Ok(server)) =
                (listener.accept().await, TcpStream::connect(&target).await)
            {
                tokio::spawn(forward(client, server, delay));
            }
        });
        address.to_string()
    }
}

async fn forward(mut client: TcpStream, mut server: TcpStream, delay: Duration) {
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let (mut commands, mut client) = client.split();
    let (mut replies, mut server) = server.split();
    let (sender, mut delayed) = mpsc::channel(10_000);

    let read = async {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = commands.read(&mut buffer).await {
            let is_script = buffer[..length].windows(4).any(|word| word == b"EVAL");
            let due = Instant::now() + delay * u32::from(is_script);
            sender.send((due, buffer[..length].to_vec())).await.unwrap();
        }
    };

    let write = async {
        while let Some((due, bytes)) = delayed.recv().await {
            sleep_until(due).await;
            let _ = server.write_all(&bytes).await;
        }
    };

    tokio::select! { () = read => {}, () = write => {}, _ = copy(&mut replies, &mut client) => {} }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}
