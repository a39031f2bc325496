//! Serves HTTP with rate limits, bulkheads, and timeouts that apply to every route by default, and
//! shuts down gracefully.
//!
//! A *client* is a verified account, or else a network: an IPv4 address, or the /56 of an IPv6
//! address. By default, a request passes through these steps before it reaches any of the system's
//! middleware:
//!
//! | Step | Default for each client | When exceeded |
//! |---|---|---|
//! | [connections](Connections) | 1,024 for each network; trusted proxies have no limit | 429, and the connection closes |
//! | rate limit | 200 per second with bursts of 1,000, by [cost](crate::routes::Route::cost) | 429 |
//! | sizes | 16 KiB of headers, 8 KiB for a field and for the URI, 260 bytes for `Host` | 431, 414, or 400 |
//! | open requests, until the response is sent | 32; [transfers](crate::routes::Route::transfer) have 32 of their own, and [streams](crate::routes::Route::stream) 256 | waits for 10 s, then 429; a stream does not wait |
//! | body | 256 KiB, at least 1 KiB/s, pauses of at most 30 s | 413 or 408 |
//! | running handlers | 8 | waits for 10 s, then 429 |
//! | deadline | 30 s until the response headers | 503 |
//!
//! Operators change the clients' shares with [`ServerOptions`], and a system changes the other
//! limits for each [`Route`](crate::routes::Route). Each node enforces the limits on its own. Every
//! 429 and 503 response has a `Retry-After` header.
//!
//! The handler of an ordinary request or a transfer keeps running if its client disconnects, and
//! keeps its permits until it ends. Otherwise, a client could start unlimited work by disconnecting
//! after each request. If work outlives the handler, move the `Extension<RequestPermit>` into it.
//!
//! # Why not `BulkheadLayer` and `TimeoutLayer`?
//!
//! For short requests, use those layers, as `suggest/src/api/load_shedding.rs` does. This server
//! uses [`Bulkhead`](voussoir::breaker::Bulkhead) directly, because it must also fit uploads,
//! streams, and long writes:
//!
//! | The layers | This server | Why |
//! |---|---|---|
//! | the timeout includes the upload | the deadline leaves it out, and the body has a minimum speed | a large file can take hours |
//! | a disconnect cancels the handler, and frees its permit | the handler finishes with its permit | a write has steps after its commit, such as invalidating a cache |
//! | a permit ends with the response at the latest | a permit can last as long as an upgraded connection | WebSockets need a limit |
//! | each rejection by the bulkhead has status 503 | a client that has used up its share gets 429 | the service is healthy, so a proxy must not count a failure |

mod admission;
mod body;
mod client_info;
mod connections;
mod fragment;
mod head;
mod http1;
mod lingering_close;
mod options;
mod rejection;
mod running;
mod shares;
mod shutdown;
mod signal;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::DefaultBodyLimit;
use axum::handler::Handler;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use tokio::net::TcpListener;

use self::admission::Admission;
pub use self::client_info::ClientInfo;
#[cfg(feature = "accounts")]
pub(crate) use self::client_info::cookies;
use self::client_info::{Clients, KnownBrowser};
pub use self::connections::{Connections, Protocol};
use self::http1::Http1;
pub use self::options::ServerOptions;
pub use self::rejection::Rejections;
pub use self::running::Running;
use self::shares::Shares;
pub use self::shutdown::Shutdown;
pub use self::signal::{Signal, signals};
use crate::routes::{Kind, Route, RouteLimits, get};
use crate::{Error, Metrics, Problem, Routes};

/// The path of the list of all routes.
const ROUTE_LIST: &str = "/.well-known/routes";

/// The name of a dependency that the node cannot work without, and a function that returns whether
/// it is up.
type Need = (&'static str, Box<dyn Fn() -> bool + Send + Sync>);

/// A builder for the HTTP server of a system.
///
/// It adds `GET /readyz` (see [`needs`](Self::needs)), and `GET /.well-known/routes`, which lists
/// all routes with their limits. Handlers can extract [`ClientInfo`] and `ConnectInfo<SocketAddr>`.
#[allow(missing_debug_implementations)]
#[must_use]
pub struct Server {
    options: ServerOptions,
    metrics: Option<Metrics>,
    rejections: Rejections,
    connections: Option<Connections>,
    rejection_response: fn(Problem) -> Response,
    needs: Vec<Need>,
    ignores_trailing_slash: bool,
    #[cfg(feature = "accounts")]
    accounts: Option<crate::accounts::Accounts>,
}

impl Server {
    /// Creates a server with the limits in `options`.
    pub fn new(options: &ServerOptions) -> Self {
        Self {
            options: options.clone(),
            metrics: None,
            rejections: Rejections::default(),
            connections: None,
            rejection_response: Problem::into_response,
            needs: Vec::new(),
            ignores_trailing_slash: false,
            #[cfg(feature = "accounts")]
            accounts: None,
        }
    }

    /// Records metrics for the system's routes, and counts rejections. Adds `/metrics` for
    /// Prometheus, and `/healthz`, which responds as long as the process is running.
    pub fn metrics(self, metrics: &Metrics) -> Self {
        Self { metrics: Some(metrics.clone()), ..self.rejections(metrics.rejections()) }
    }

    /// Counts rejections in `rejections`. This is for a system that serves `/metrics` itself.
    pub fn rejections(self, rejections: &Rejections) -> Self {
        Self { rejections: rejections.clone(), ..self }
    }

    /// Uses this bulkhead for connections, so that it can be shared with other listeners. By
    /// default, the server has its own.
    pub fn connections(self, connections: &Connections) -> Self {
        Self { connections: Some(connections.clone()), ..self }
    }

    /// Sets how the server responds to a request that its limits reject. The system's own
    /// middleware never sees a rejected request, so use this to add CORS headers, or to send the
    /// error format of another protocol. `respond` should keep the headers of the `Problem`.
    pub fn rejection_response(self, respond: fn(Problem) -> Response) -> Self {
        Self { rejection_response: respond, ..self }
    }

    /// Adds the routes of [`accounts`](crate::accounts), and lets handlers use that module's
    /// extractors.
    #[cfg(feature = "accounts")]
    pub fn accounts(self, accounts: &crate::accounts::Accounts) -> Self {
        Self { accounts: Some(accounts.clone()), ..self }
    }

    /// Makes `/readyz` fail while `is_up` returns `false`. `is_up` must not block.
    ///
    /// Only use this for a dependency without which the node can serve nothing useful. Nodes
    /// usually share their dependencies, so during an outage, a load balancer would remove all
    /// nodes, even if they could still answer from their caches.
    pub fn needs(
        mut self,
        part: &'static str,
        is_up: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        self.needs.push((part, Box::new(is_up)));
        self
    }

    /// Treats `/users/` like `/users`.
    pub fn ignore_trailing_slash(self) -> Self {
        Self { ignores_trailing_slash: true, ..self }
    }

    /// Starts to serve `routes` until `shutdown` begins. The system's other tasks can use the same
    /// `Shutdown`.
    ///
    /// # Errors
    ///
    /// Returns an error if the address is not available.
    pub async fn start(
        self,
        address: SocketAddr,
        routes: impl Into<Routes>,
        shutdown: Shutdown,
    ) -> Result<Running, Error> {
        let listener = TcpListener::bind(address).await;
        let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
        let address = listener.local_addr()?;

        tokio::spawn(self.serve::<Routes>(listener, routes.into(), shutdown.clone()));
        Ok(Running::new(address, shutdown))
    }

    /// Serves `routes` on a listener that is already open, until the shutdown begins.
    pub fn serve<R: Into<Routes>>(
        mut self,
        listener: TcpListener,
        routes: R,
        shutdown: Shutdown,
    ) -> impl Future<Output = ()> + use<R> {
        let Routes { router, table } = self.add_own_routes(routes.into());

        let known_browser = self.known_browser();
        let connections = self.connections.unwrap_or_else(|| Connections::new(&self.options));
        let connections = connections.rejections(&self.rejections);

        let admission = Arc::new(Admission {
            table,
            clients: Clients::new(self.options.clients(), known_browser),
            shares: Shares::new(&self.options),
            metrics: self.metrics,
            rejections: self.rejections,
            rejection_response: self.rejection_response,
            shutdown: shutdown.clone(),
        });

        // Turn off axum's body limit, because the admission middleware enforces a separate body
        // limit for each route.
        let layers =
            (from_fn_with_state(admission, admission::respond), DefaultBodyLimit::disable());
        let http = Http1 {
            router: router.layer(layers).with_state(()),
            clients: self.options.clients(),
            ignores_trailing_slash: self.ignores_trailing_slash,
            shutdown: shutdown.clone(),
        };

        async move {
            let serve = |stream, peer| Box::pin(http.clone().serve(stream, peer)) as _;
            connections.accept(listener, Protocol::Http, &shutdown, &serve).await;
        }
    }

    #[cfg_attr(not(feature = "accounts"), expect(clippy::unused_self))]
    fn known_browser(&self) -> KnownBrowser {
        #[cfg(feature = "accounts")]
        if let Some(accounts) = self.accounts.clone() {
            return Box::new(move |headers| accounts.account_of_browser(headers));
        }
        Box::new(|_| None)
    }

    fn add_own_routes(&mut self, mut routes: Routes) -> Routes {
        #[cfg(feature = "accounts")]
        if let Some(accounts) = &self.accounts {
            routes = accounts.add_routes(routes);
        }

        if let Some(metrics) = self.metrics.clone() {
            routes = routes
                .route("/metrics", monitoring(async move || metrics.text()).cost(2))
                .route("/healthz", monitoring(async || "ok"));
        }

        let needs: Arc<[Need]> = std::mem::take(&mut self.needs).into();
        routes = routes.route("/readyz", monitoring(async move || readiness(&needs)));

        // Add `ROUTE_LIST` to a copy of the table first, so that the list of routes includes
        // itself.
        let mut table = routes.table.clone();
        let limits = RouteLimits { kind: Kind::Monitoring, ..RouteLimits::default() };
        table.add(ROUTE_LIST, Some(Method::GET), limits);
        let list = Bytes::from(table.to_json().to_string());
        routes.route(ROUTE_LIST, monitoring(([(CONTENT_TYPE, "application/json")], list)))
    }
}

fn monitoring<T: 'static>(handler: impl Handler<T, ()>) -> Route {
    get(handler).kind(Kind::Monitoring)
}

fn readiness(needs: &[Need]) -> Result<&'static str, Problem> {
    let Some((part, _)) = needs.iter().find(|(_, is_up)| !is_up()) else { return Ok("ok") };
    let detail = format!("This node cannot work without its {part}.");
    Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "not-ready", detail))
}
