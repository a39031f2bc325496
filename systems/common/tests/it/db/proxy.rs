//! A TCP proxy in front of PostgreSQL that counts round trips, and lets connections go silent.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use parking_lot::Mutex;
use testing::Data;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

pub(super) struct Proxy {
    pub(super) url: String,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    round_trips: AtomicUsize,
    /// Canceling this token makes the proxy stop forwarding data on all connections that it has
    /// accepted since the token was stored here.
    silence: Mutex<CancellationToken>,
}

impl Proxy {
    pub(super) async fn start(data: &Data) -> Self {
        let url = data.postgres().unwrap();
        let server = url.split(['@', '/']).nth(3).unwrap().to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = url.replace(&server, &listener.local_addr().unwrap().to_string());

        let shared = Arc::<Shared>::default();
        let proxy = Self { url, shared: Arc::clone(&shared) };
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                tokio::spawn(relay(near, server.clone(), Arc::clone(&shared)));
            }
        });
        proxy
    }

    /// Silences all connections, old and new, without closing either end.
    pub(super) fn freeze(&self) {
        self.shared.silence.lock().cancel();
    }

    /// Lets new connections work. The old ones stay silent, as after a failover.
    pub(super) fn thaw(&self) {
        *self.shared.silence.lock() = CancellationToken::new();
    }

    /// Returns the number of round trips since the previous call of this method, not counting
    /// health checks.
    pub(super) fn take_round_trips(&self) -> usize {
        self.shared.round_trips.swap(0, SeqCst)
    }
}

async fn relay(mut near: TcpStream, server: String, shared: Arc<Shared>) {
    let silence = shared.silence.lock().clone();
    let mut far = TcpStream::connect(server).await.unwrap();
    let (mut from_near, mut to_near) = near.split();
    let (mut from_far, mut to_far) = far.split();

    let requests = async {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from_near.read(&mut buffer).await {
            let request = String::from_utf8_lossy(&buffer[..length]);
            if !request.contains("health check") {
                shared.round_trips.fetch_add(1, SeqCst);
            }
            to_far.write_all(&buffer[..length]).await.ok();
        }
    };

    tokio::select! {
        biased;
        () = silence.cancelled() => std::future::pending().await,
        () = requests => {}
        _ = tokio::io::copy(&mut from_far, &mut to_near) => {}
    }
}
