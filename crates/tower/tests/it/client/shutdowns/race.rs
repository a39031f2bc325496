//! A race between busy callers on several threads and a server that keeps shutting its HTTP/2
//! connections down.
//!
//! hyper can fail a request with its connection's `GOAWAY` error even though the request was sent.
//! This only happens if another thread receives the `GOAWAY` frame at just the wrong moment, about
//! once in 100 shutdowns.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;

const CALLERS: u32 = 16;
const SHUTDOWNS: u32 = 1_500;

pub(super) struct Server {
    pub(super) address: SocketAddr,
    paths: Mutex<BTreeSet<String>>,
    repeats: AtomicU32,
    shutdowns: AtomicU32,
}

impl Server {
    pub(super) async fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Arc::new(Self {
            address: listener.local_addr().unwrap(),
            paths: Mutex::default(),
            repeats: AtomicU32::new(0),
            shutdowns: AtomicU32::new(0),
        });

        let shared = Arc::clone(&server);
        tokio::spawn(async move {
            for number in 0..=u32::MAX {
                let (socket, _) = listener.accept().await.unwrap();
                tokio::spawn(Arc::clone(&shared).serve(socket, number % 11 + 1));
            }
        });
        server
    }

    /// Serves a connection, and shuts it down gracefully once it has received more than `requests`
    /// requests.
    async fn serve(self: Arc<Self>, socket: TcpStream, requests: u32) {
        let served = AtomicU32::new(0);
        let has_served_enough = Notify::new();
        let service = service_fn(|request: Request<Incoming>| {
            let is_new = self.paths.lock().insert(request.uri().path().to_owned());
            self.repeats.fetch_add(u32::from(!is_new), Relaxed);
            if served.fetch_add(1, Relaxed) == requests {
                has_served_enough.notify_one();
            }
            async { Response::builder().body(String::new()) }
        });

        socket.set_nodelay(true).unwrap();
        let builder = http2::Builder::new(TokioExecutor::new());
        let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service));
        tokio::select! {
            _ = &mut connection => return,
            () = has_served_enough.notified() => connection.as_mut().graceful_shutdown(),
        }

        self.shutdowns.fetch_add(1, Relaxed);
        let _ = connection.await;
    }

    /// Keeps calling `post`, with a new path each time, until the server has shut down `SHUTDOWNS`
    /// connections. Returns how many requests ran twice.
    pub(super) async fn count_repeats<F: Future<Output = ()> + Send>(
        self: Arc<Self>,
        post: impl Fn(String, &'static str) -> F + Clone + Send + 'static,
    ) -> u32 {
        let mut callers = JoinSet::new();
        for caller in 0..CALLERS {
            let server = Arc::clone(&self);
            let post = post.clone();
            callers.spawn(async move {
                for (number, body) in ["", "", "one book"].into_iter().cycle().enumerate() {
                    post(format!("/{caller}/{number}"), body).await;
                    if server.shutdowns.load(Relaxed) >= SHUTDOWNS {
                        break;
                    }
                }
            });
        }

        let finished = tokio::time::timeout(Duration::from_mins(10), callers.join_all()).await;
        finished.expect("too few requests reach the server");
        self.repeats.load(Relaxed)
    }
}
