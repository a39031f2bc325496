//! A TCP proxy in front of a server, which injects network faults.

use std::io::{BufReader, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::server::Server;

/// A proxy that forwards connections in tasks on the current runtime.
pub(crate) struct Proxy {
    port: u16,
    target: Arc<AtomicU16>,
    latency: watch::Sender<Duration>,
    /// The latest fault. It affects only the connections that were open when it was injected.
    fault: watch::Sender<Fault>,
}

#[derive(Clone, Copy)]
enum Fault {
    DropSilently,
    LoseReply,
}

impl Proxy {
    /// A special value for the target port. With it, the proxy accepts connections but never
    /// answers.
    pub(crate) const NOWHERE: u16 = 0;

    /// Forwards to the port `target`, and delays each reply by `latency`.
    pub(crate) async fn start(target: u16, latency: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self {
            port: listener.local_addr().unwrap().port(),
            target: Arc::new(AtomicU16::new(target)),
            latency: watch::Sender::new(latency),
            fault: watch::Sender::new(Fault::DropSilently),
        };

        let target = Arc::clone(&proxy.target);
        let latency = proxy.latency.clone();
        let fault = proxy.fault.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let port = target.load(Ordering::SeqCst);
                tokio::spawn(forward(client, port, latency.subscribe(), fault.subscribe()));
            }
        });
        proxy
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Sends new connections to another port, like a DNS change after a failover. Open connections
    /// are not affected.
    pub(crate) fn set_target(&self, port: u16) {
        self.target.store(port, Ordering::SeqCst);
    }

    /// Changes the delay of all replies, including those that are being held back.
    pub(crate) fn set_latency(&self, latency: Duration) {
        self.latency.send_replace(latency);
    }

    /// Stops forwarding on all open connections without closing them, like a NAT gateway that has
    /// forgotten them.
    pub(crate) fn drop_silently(&self) {
        self.fault.send_replace(Fault::DropSilently);
    }

    /// Closes each open connection when its next reply arrives. The server has then run the call,
    /// but the client never sees the reply.
    pub(crate) fn lose_next_replies(&self) {
        self.fault.send_replace(Fault::LoseReply);
    }
}

async fn forward(
    mut client: TcpStream,
    port: u16,
    mut latency: watch::Receiver<Duration>,
    fault: watch::Receiver<Fault>,
) -> std::io::Result<()> {
    if port == Proxy::NOWHERE {
        return tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop);
    }

    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let (replies, mut delayed) = mpsc::unbounded_channel();

    // Returns the fault, if one was injected after this connection was opened.
    let current = || fault.has_changed().unwrap_or(false).then(|| *fault.borrow());
    let stay_silent = async || {
        if let Some(Fault::DropSilently) = current() {
            std::future::pending::<()>().await;
        }
    };

    let requests = async {
        let mut buffer = vec![0; 16_384];
        while let Ok(length @ 1..) = from_client.read(&mut buffer).await {
            stay_silent().await;
            to_server.write_all(&buffer[..length]).await?;
        }
        Ok(())
    };
    let read_replies = async {
        let mut buffer = vec![0; 16_384];
        while let Ok(length @ 1..) = from_server.read(&mut buffer).await {
            stay_silent().await;
            if current().is_some() {
                break;
            }
            replies.send((Instant::now(), buffer[..length].to_vec())).unwrap();
        }
        Ok(())
    };
    let write_replies = async {
        while let Some((received_at, bytes)) = delayed.recv().await {
            hold_back(received_at, &mut latency).await;
            to_client.write_all(&bytes).await?;
        }
        Ok(())
    };

    tokio::select! {
        result = requests => result,
        result = read_replies => result,
        result = write_replies => result,
    }
}

/// Waits until the latency has passed since `received_at`. The latency can change during the wait.
async fn hold_back(received_at: Instant, latency: &mut watch::Receiver<Duration>) {
    loop {
        let due = received_at + *latency.borrow_and_update();
        if due <= Instant::now() {
            return;
        }

        tokio::select! {
            () = sleep_until(due) => {}
            Ok(()) = latency.changed() => {}
        }
    }
}

/// Starts a proxy that lets `rewrite` change the name and arguments of each command, and returns
/// its URL.
pub(crate) fn rewriting(
    server: &Server,
    rewrite: impl Fn(&mut Vec<Vec<u8>>) + Clone + Send + 'static,
) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let port = server.port();

    let serve = move |client: std::net::TcpStream| -> redis::RedisResult<()> {
        let mut server = std::net::TcpStream::connect(("127.0.0.1", port))?;
        server.set_nodelay(true)?;
        client.set_nodelay(true)?;

        let mut from_server = server.try_clone()?;
        let mut to_client = client.try_clone()?;
        std::thread::spawn(move || std::io::copy(&mut from_server, &mut to_client));

        let mut parser = redis::Parser::new();
        let mut commands = BufReader::new(client);
        loop {
            let mut words = redis::from_redis_value(parser.parse_value(&mut commands)?)?;
            rewrite(&mut words);
            server.write_all(&redis::pack_command(&words))?;
        }
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(client));
        }
    });
    url
}
