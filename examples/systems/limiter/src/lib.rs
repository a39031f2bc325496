//! A rate limiter service built with voussoir.
//!
//! | A question of | takes this way through the code |
//! |---|---|
//! | a proxy | `forward_auth` → `RateLimitLayer::check`, with the rules of `rule_file` → a limiter of `backend` |
//! | a Redis client | `connection` → `throttle` → a limiter of `backend` |
//! | the page | `lanes` |

#![forbid(unsafe_code)]

mod backend;
mod connection;
mod forward_auth;
mod lanes;
mod options;
mod rule_file;
mod throttle;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::middleware::map_request_with_state;
use common::routes::{Routes, any, get, post};
use common::server::{Connections, Protocol};
use common::{Error, Metrics, Objective, Page, Running, Server, Shutdown};
use futures_util::FutureExt;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use voussoir::tower::{ClientSource, RateLimitLayer};

pub use options::Options;

use backend::Backend;
use rule_file::RuleFile;
use throttle::Throttle;

/// Each request of another service waits for a check.
const OBJECTIVE: Objective = Objective { share: 0.99, within: Duration::from_millis(1) };

/// Starts the service.
///
/// # Errors
///
/// Returns an error if the rules are invalid, or if an address is invalid or not available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let backend = Backend::open(&options).await?;
    let throttle = Arc::new(Throttle::new(&backend)?);
    let file = Arc::new(RuleFile::open(options.rules.clone(), backend.clone())?);
    let clients = options.server.clients();
    let listener = TcpListener::bind(options.resp).await;
    let listener =
        listener.map_err(|error| format!("cannot listen on {}: {error}", options.resp))?;
    let (resp, shown) = (listener.local_addr()?, Arc::clone(&file));

    let limits = RateLimitLayer::by_rules(file.rules.clone()).clients(clients.clone());
    let page = Page::new(
        "Rate limiter",
        include_str!("page/page.css"),
        include_str!("page/page.html"),
        include_str!("page/page.js"),
    );
    let router = Routes::new()
        // Only trusted proxies may ask, and they ask for all of their clients. The body is never read.
        .route("/check", any(forward_auth::check).with_state(limits).unlimited().max_body(u64::MAX))
        .route("/rules", get(async move || Json(shown.status())))
        .route_layer(map_request_with_state(clients.clone(), forward_auth::only_trusted))
        .route("/resp", get(async move || Json(resp.port())))
        .route("/lanes", post(lanes::judge))
        .route("/", get(async || page));

    let mut registry = common::process::registry();
    if let Backend::Redis(redis, _) = &backend {
        common::limits::register_metrics(&mut registry, redis);
    }
    let metrics = Metrics::with_registry(registry, "limiter", OBJECTIVE);
    let server = Server::new(&options.server).metrics(&metrics);
    let connections = Connections::new(&options.server).rejections(metrics.rejections());

    let shutdown = Shutdown::default();
    let running = server.start(options.listen, router, shutdown.clone()).await?;
    tokio::spawn(serve_redis_clients(listener, connections, throttle, clients, shutdown));
    Ok(if options.rules.is_some() { running.at_hangup(move || file.reload()) } else { running })
}

async fn serve_redis_clients(
    listener: TcpListener,
    connections: Connections,
    throttle: Arc<Throttle>,
    clients: ClientSource,
    shutdown: Shutdown,
) {
    let serve = |mut stream: TcpStream, is_trusted: bool| {
        let (throttle, shared) = (Arc::clone(&throttle), shutdown.clone());
        shutdown.canceled.clone().run_until_cancelled_owned(async move {
            if !is_trusted {
                return stream.write_all(b"-DENIED --trust does not include this client\r\n").await;
            }
            connection::serve(stream, &throttle, &shared).await
        })
    };
    let serve =
        |stream, peer: SocketAddr| serve(stream, clients.trusts(peer.ip())).map(drop).boxed();
    connections.accept(listener, Protocol::Resp, &shutdown, &serve).await;
}
