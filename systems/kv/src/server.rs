//! Starts one node: its directory, its three listeners, and its tasks.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use common::server::{Connections, Protocol};
use common::{Error, Running, Server, Shutdown};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::api::{self, Shares};
use crate::bootstrap;
use crate::db::{DiskState, START_EMPTY};
use crate::node::Node;
use crate::options::{HTTP_PORTS, Options};
use crate::peers::{self, TIMEOUT};
use crate::topology::NodeId;

/// The TCP keepalive setting, which closes idle connections whose remote machine has disappeared.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(Duration::from_secs(60));

/// Starts a node.
pub(crate) async fn start(me: NodeId, options: Options) -> Result<Running, Error> {
    if options.supervised {
        // Exit when the standard input is closed, which also happens if the launcher crashes.
        std::thread::spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::exit(0)
        });
    }

    let shutdown = Shutdown::default();
    let node = bootstrap::open(&me, &options).await?;

    // Check that all three addresses are free before the cluster learns of this node.
    let default_http = ([127, 0, 0, 1], options.resp.port().saturating_add(HTTP_PORTS)).into();
    let http = options.listen.unwrap_or(default_http);
    let others = listen(&options.bind.map_or(me, |address| address.to_string())).await?;
    let clients = listen(&options.resp.to_string()).await?;
    drop(listen(&http.to_string()).await?);

    let connections = || Connections::new(&options.server).rejections(&node.metrics.rejections);
    let replica = Arc::clone(&node);
    accept(connections(), others, Protocol::Other, &shutdown, move |stream, _| {
        let node = Arc::clone(&replica);
        let greeting = node.greeting();
        Box::pin(peers::serve(stream, greeting, move |request| Arc::clone(&node).answer(request)))
    });

    // Exchange one round of heartbeats before serving clients. That way, this node knows the
    // current members and has compared its clock with theirs before the first command.
    if node.metadata.get().is_ok() {
        let others = node.topology().others(&node.me);
        join_all(others.iter().map(|other| node.heartbeat(other))).await;
    }

    let running = serve_http(&node, &options, http, &shutdown).await?;

    let coordinator = Arc::clone(&node);
    let shares = Shares::new(&options.server);
    accept(connections(), clients, Protocol::Resp, &shutdown, move |stream, client| {
        Box::pin(api::serve(Arc::clone(&coordinator), shares.of(client.ip()), stream))
    });

    shutdown.spawn(run(node, options, shutdown.clone()));
    Ok(running)
}

/// Runs the background tasks until the node has left its cluster, and then exits the process.
async fn run(node: Arc<Node>, options: Options, shutdown: Shutdown) {
    node.found(options.cluster).await;
    shutdown.spawn(Arc::clone(&node).watch_members());
    shutdown.spawn(Arc::clone(&node).compare_in_turns());
    shutdown.spawn(Arc::clone(&node).sweep_regularly());
    node.follow_members().await;

    // Before exiting, leave time to finish the writes that this node coordinates for others.
    sleep(2 * TIMEOUT).await;
    eprintln!("{} has left the cluster; to add it again, {START_EMPTY}", node.me);
    std::process::exit(0);
}

async fn serve_http(
    node: &Arc<Node>,
    options: &Options,
    address: SocketAddr,
    shutdown: &Shutdown,
) -> Result<Running, Error> {
    let routes = common::guard::console(api::routes(node), &options.host);
    let store = Arc::clone(&node.store);
    let replica = Arc::clone(node);

    Server::new(&options.server)
        .rejections(&node.metrics.rejections)
        .needs("disk", move || store.disk.health.state() == DiskState::Ok)
        .needs("data, which it is still recovering", move || !replica.is_recovering())
        .start(address, routes, shutdown.clone())
        .await
}

async fn listen(address: &str) -> Result<TcpListener, String> {
    TcpListener::bind(address).await.map_err(|error| format!("cannot listen on {address}: {error}"))
}

fn accept<F>(
    connections: Connections,
    listener: TcpListener,
    protocol: Protocol,
    shutdown: &Shutdown,
    serve: F,
) where
    F: Fn(TcpStream, SocketAddr) -> BoxFuture<'static, io::Result<()>> + Send + Sync + 'static,
{
    let shutdown = shutdown.clone();
    tokio::spawn(async move {
        let serve = |stream: TcpStream, address| {
            // Ignore the error, which only occurs if the connection has already ended.
            let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
            let connection = serve(stream, address);
            // Neither the Redis protocol nor the protocol between nodes can announce a shutdown, so
            // just drop the connection when draining begins.
            shutdown.draining.clone().run_until_cancelled_owned(connection).map(drop).boxed()
        };
        connections.accept(listener, protocol, &shutdown, &serve).await;
    });
}
