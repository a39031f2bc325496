//! Starts one node: its folder, its three listeners, and its tasks.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::State;
use common::metrics::OPEN_METRICS;
use common::routes::{Routes, get};
use common::server::{Connections, Protocol};
use common::{Error, Running, Server, ServerOptions, Shutdown};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use http::header::CONTENT_TYPE;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use voussoir::quorum::MemberState::{Gone, Joining, Up};

use crate::message::{Outcome, Progress, Request, Response, unavailable};
use crate::node::Node;
use crate::options::{HTTP_PORTS, Kv};
use crate::peers::{self, Peers, TIMEOUT};
use crate::db::{Disk, START_EMPTY, Saved};
use crate::topology::{Members, NodeId, REPLICAS};
use crate::{admin, clients, links, time};

/// Serves a connection until it ends.
type Serve = fn(Arc<Node>, TcpStream) -> BoxFuture<'static, io::Result<()>>;

/// How long a new node looks for the cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Ends idle connections whose other machine has disappeared.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(Duration::from_secs(60));

/// Starts a node.
pub(crate) async fn start(me: NodeId, options: Kv) -> Result<Running, Error> {
    if options.supervised {
        // The standard input is also closed if the launcher crashes.
        std::thread::spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::exit(0)
        });
    }
    let (shutdown, grace) = (Shutdown::default(), options.grace);
    let node = Arc::new(open(&me, &options, grace).await?);
    // All addresses must be free before the cluster hears of this node.
    let (others, clients) = (listen(&me).await?, listen(&options.resp.to_string()).await?);
    let http = ([127, 0, 0, 1], options.resp.port().saturating_add(HTTP_PORTS)).into();
    let app = common::guard::console(routes(&node), &options.host);
    let server = Server::new(&options.server).rejections(&node.metrics.rejections);
    let running = server.start(options.listen.unwrap_or(http), app, shutdown.clone()).await?;

    accept(&shutdown, &node, &options.server, (others, Protocol::Other), |node, stream| {
        Box::pin(peers::serve(stream, move |request| answer(Arc::clone(&node), request)))
    });
    // Check the members and the clock before the first command.
    join_all(node.topology().others(&me).iter().map(|other| node.heartbeat(other))).await;
    accept(&shutdown, &node, &options.server, (clients, Protocol::Resp), |node, stream| {
        Box::pin(clients::serve(node, stream))
    });

    shutdown.spawn(Arc::clone(&node).watch_members());
    shutdown.spawn(Arc::clone(&node).compare_in_turns());
    shutdown.spawn(Arc::clone(&node).sweep_regularly(grace));
    shutdown.spawn(async move {
        node.follow_members().await;
        // Finish the writes that this node coordinates for others.
        sleep(2 * TIMEOUT).await;
        eprintln!("{me} has left the cluster; to add it again, {START_EMPTY}");
        std::process::exit(0);
    });
    Ok(running)
}

/// Opens the folder, and checks that its data is safe to use.
async fn open(me: &NodeId, options: &Kv, grace: Duration) -> Result<Node, Error> {
    let (disk, saved) = Disk::open(&options.data)?;
    let Some(saved) = saved else {
        let members = first_members(me, options).await?;
        // A node that is a member already may have lost its disk.
        let is_new = members.state(me) == Gone;
        let members = if is_new { members.with(me, Joining) } else { members };
        let saved = Saved { node: me.clone(), members, ran: time::wall(), is_complete: is_new };
        disk.save(&saved)?;
        let node = Node::new(disk, saved, grace)?;
        *node.progress.lock() = if is_new { Progress::Recovered } else { Progress::Recovering };
        return Ok(node);
    };
    let problem = if saved.node != *me {
        format!("belongs to {}; use that address, or --remove it and", saved.node)
    } else if Duration::from_millis(time::wall().saturating_sub(saved.ran)) >= grace {
        "is older than --grace, so deleted keys could come back; check the clock, or".into()
    } else {
        return Node::new(disk, saved, grace);
    };
    Err(format!("the folder {} {problem} {START_EMPTY}", options.data.display()).into())
}

/// Returns the members that a node with an empty folder begins with.
async fn first_members(me: &NodeId, options: &Kv) -> Result<Members, Error> {
    if options.join.is_empty() {
        let members = Members { secret: rand::random(), ..Members::default() };
        let members = options.members.iter().fold(members, |all, node| all.with(node, Up));
        if members.state(me) == Up && members.present().count() >= REPLICAS.into() {
            return Ok(members);
        }
        return Err(format!("expected --join, or --members with {me} and two more nodes").into());
    }
    let (peers, start) = (Peers::default(), Instant::now());
    while start.elapsed() < JOIN_TIMEOUT {
        let answers = join_all(options.join.iter().map(|seed| admin::members(&peers, seed))).await;
        let mut members = Members::default();
        answers.iter().flatten().for_each(|theirs| members.merge(theirs));
        if answers.iter().any(Result::is_ok) {
            return Ok(members);
        }
        sleep(links::INTERVAL).await;
    }
    Err(format!("cannot join: no answer from {}", options.join.join(", ")).into())
}

async fn listen(address: &str) -> Result<TcpListener, String> {
    TcpListener::bind(address).await.map_err(|error| format!("cannot listen on {address}: {error}"))
}

fn accept(
    shutdown: &Shutdown,
    node: &Arc<Node>,
    options: &ServerOptions,
    (listener, protocol): (TcpListener, Protocol),
    serve: Serve,
) {
    let connections = Connections::new(options).rejections(&node.metrics.rejections);
    let (shutdown, node) = (shutdown.clone(), Arc::clone(node));
    tokio::spawn(async move {
        let serve = |stream: TcpStream, _| {
            // Fails only if the connection has ended already.
            let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
            let connection = serve(Arc::clone(&node), stream);
            // The protocols cannot announce the end, so the shutdown ends all connections.
            shutdown.draining.clone().run_until_cancelled_owned(connection).map(drop).boxed()
        };
        connections.accept(listener, protocol, &shutdown, &serve).await;
    });
}

async fn answer(node: Arc<Node>, request: Request) -> Outcome<Response> {
    match request {
        Request::Replica(version, task) => node.serve(version, task).await,
        Request::Write(key, write, levels) => {
            // Boxed, so that the far more frequent tasks of replicas stay small.
            Box::pin(node.coordinate(&key, &write, levels)).await.map(Response::Written)
        }
        Request::Members(members) => {
            node.learn(&members).map_err(unavailable)?;
            Ok(Response::Members(node.topology().members.clone()))
        }
        Request::Remove { node: member, force } => {
            node.remove(&member, force).map(|()| Response::Done)
        }
        Request::CutOff(nodes) => {
            *node.peers.cut_off.lock() = nodes;
            Ok(Response::Done)
        }
    }
}

fn routes(node: &Arc<Node>) -> Routes {
    let metrics = async |node: State<Arc<Node>>| {
        ([(CONTENT_TYPE, OPEN_METRICS)], node.metrics.text(&node.status()))
    };
    Routes::new()
        .route("/", get(async |node: State<Arc<Node>>| Json(node.status())))
        .route("/metrics", get(metrics))
        .route("/healthz", get(async || "ok"))
        .with_state(Arc::clone(node))
}
