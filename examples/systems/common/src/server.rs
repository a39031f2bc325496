//! Serves HTTP, and stops gracefully. First, the server accepts nothing new while running requests
//! end. Then the remaining ones are canceled.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1::{self, UpgradeableConnection};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot};
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::{Error, Registration, deadline, trace};

/// The time that a client may take to send the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The time that running requests get to end when the system stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The progress of the shutdown, which all tasks share.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    /// Canceled when the shutdown begins.
    pub draining: CancellationToken,
    /// Canceled when the time for running requests is over.
    pub canceled: CancellationToken,
    /// The connections of clients.
    pub connections: TaskTracker,
}

impl Shutdown {
    /// Runs a background task until the shutdown begins.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task: BoxFuture<'static, ()> = Box::pin(task);
        tokio::spawn(self.draining.clone().run_until_cancelled_owned(task));
    }

    /// Shuts down, and returns whether all requests ended within `timeout`.
    pub async fn run(&self, timeout: Duration) -> bool {
        self.draining.cancel();
        self.connections.close();
        let ended = tokio::time::timeout(timeout, self.connections.wait()).await.is_ok();
        self.canceled.cancel();
        self.connections.wait().await;
        ended
    }

    /// Serves `app` until the shutdown begins. Handlers can extract `ConnectInfo<SocketAddr>`.
    ///
    /// A WebSocket counts as a connection until its handler drops it. The handler should close it when
    /// [`draining`](Self::draining) is canceled.
    pub async fn serve(self, listener: TcpListener, app: Router) {
        self.accept(listener, &|stream, client| {
            Box::pin(self.clone().serve_connection(stream, client, app.clone()))
        })
        .await;
    }

    async fn serve_connection(self, stream: TcpStream, client: SocketAddr, app: Router) {
        // Disconnects a client that accepts no data for a minute, as nginx does.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(Duration::from_secs(60)));
        // After an upgrade, the stream outlives hyper's connection. It owns `open`, so `closed` ends with it.
        let (open, closed) = oneshot::channel::<()>();
        let stream = InspectReader::new(stream, move |_| _ = &open);

        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(ConnectInfo(client));
            let header = request.headers().get(trace::TRACEPARENT);
            let traceparent = header.and_then(|header| header.to_str().ok()).map(String::from);
            let response = deadline::respond(app.clone(), request.map(Body::new));
            trace::within(traceparent, response).map(Ok::<_, Infallible>)
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades();
        self.clone().run_connection(connection, UpgradeableConnection::graceful_shutdown).await;
        self.canceled.run_until_cancelled(closed).await;
    }

    /// Accepts connections until the shutdown begins, and runs the future that `connection` creates
    /// for each of them. Use it instead of [`serve`](Self::serve) for TLS and HTTP/2.
    ///
    /// Raises the limit of open files, which is often only 1,024. This listener uses at most half of it, so
    /// that many clients cannot keep the system from opening its own files.
    pub async fn accept(
        &self,
        listener: TcpListener,
        connection: &(dyn Fn(TcpStream, SocketAddr) -> BoxFuture<'static, ()> + Sync),
    ) {
        let files = rlimit::increase_nofile_limit(u64::MAX).unwrap_or(1024);
        let slots = Arc::new(Semaphore::new((files as usize / 2).min(Semaphore::MAX_PERMITS)));
        let next = async || (Arc::clone(&slots).acquire_owned().await, listener.accept().await);
        while let Some((slot, accepted)) = self.draining.run_until_cancelled(next()).await {
            match accepted {
                Ok((stream, client)) => {
                    // Fails if the client has already left.
                    if stream.set_nodelay(true).is_ok() {
                        let connection = connection(stream, client);
                        self.connections.spawn(async move { (connection.await, slot) });
                    }
                }
                // Usually, there are too many open files. Wait until other connections are closed.
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    /// Runs a connection of hyper until it ends. During a shutdown, it ends after its running requests,
    /// which `finish` asks for.
    pub async fn run_connection<C>(self, connection: C, finish: impl FnOnce(Pin<&mut C>))
    where
        C: Future<Output = hyper::Result<()>>,
    {
        let mut connection = pin!(connection);
        let result = tokio::select! {
            biased;
            result = connection.as_mut() => result,
            () = self.draining.cancelled() => {
                finish(connection.as_mut());
                self.canceled.run_until_cancelled(connection).await.unwrap_or(Ok(()))
            }
        };
        if let Err(error) = result {
            tracing::debug!(%error, "connection to a client failed");
        }
    }
}

/// A running system. It runs until you call [`stop`](Self::stop), even if you drop this value.
#[allow(missing_debug_implementations)]
pub struct Running {
    address: SocketAddr,
    shutdown: Shutdown,
    /// Ends the registration at a gateway.
    leave: Option<BoxFuture<'static, ()>>,
    last: Vec<BoxFuture<'static, ()>>,
    pub(crate) reload: Option<Box<dyn Fn() + Send>>,
}

impl Running {
    /// Starts to serve `app`. Handlers can extract `ConnectInfo<SocketAddr>`. Other tasks of the system can
    /// share the shutdown.
    ///
    /// # Errors
    ///
    /// Returns an error if the address is not available.
    pub async fn start(
        address: SocketAddr,
        app: Router,
        shutdown: Shutdown,
    ) -> Result<Self, Error> {
        let listener = TcpListener::bind(address).await;
        let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
        let address = listener.local_addr()?;
        tokio::spawn(shutdown.clone().serve(listener, app));
        Ok(Self { address, shutdown, leave: None, last: Vec::new(), reload: None })
    }

    /// Runs `task` when the system stops, after the last request, for example to write changes that
    /// are still in memory.
    #[must_use]
    pub fn at_stop(mut self, task: impl Future<Output = ()> + Send + 'static) -> Self {
        self.last.push(Box::pin(task));
        self
    }

    /// Registers the system at a gateway, if the options name one. Returns after the first attempt.
    pub async fn register(self, options: Registration) -> Self {
        let leave = options.start(self.address).await.map(FutureExt::boxed);
        Self { leave, ..self }
    }

    /// Lets [`main`](crate::main) call `reload` after SIGHUP, instead of stopping the system.
    #[must_use]
    pub fn at_hangup(self, reload: impl Fn() + Send + 'static) -> Self {
        Self { reload: Some(Box::new(reload)), ..self }
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops the system, and returns whether all running requests ended in time. The others are
    /// canceled.
    pub async fn stop(self) -> bool {
        if let Some(leave) = self.leave {
            leave.await;
        }
        let ended = self.shutdown.run(STOP_TIMEOUT).await;
        for task in self.last {
            task.await;
        }
        ended
    }
}

/// A request of the operator to the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT, SIGTERM, or Ctrl-C: stop gracefully.
    Stop,
    /// SIGHUP: a terminal sends it when it closes, and operators of servers to reload the configuration.
    Hangup,
}

/// Catches the signals of the process. Returns a function that waits for the next one.
///
/// # Errors
///
/// Returns an error if the operating system does not allow it.
#[cfg(unix)]
pub fn signals() -> io::Result<impl AsyncFnMut() -> Signal> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move || {
        tokio::select! {
            _ = interrupt.recv() => Signal::Stop,
            _ = terminate.recv() => Signal::Stop,
            _ = hangup.recv() => Signal::Hangup,
        }
    })
}

/// Returns a function that waits for Ctrl-C.
///
/// # Errors
///
/// Never returns an error.
#[cfg(not(unix))]
pub fn signals() -> io::Result<impl AsyncFnMut() -> Signal> {
    Ok(async || {
        drop(tokio::signal::ctrl_c().await);
        Signal::Stop
    })
}
