use std::process::{Child, Command, Stdio};
use std::time::Duration;

use common::broadcast::{Event, Subscription};
use common::{Broadcast, Shutdown};
use futures_util::FutureExt;
use testing::Data;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(20);

fn open(url: Option<&str>) -> (Broadcast<u32>, Subscription<u32>) {
    let broadcast = Broadcast::open(url, "test", &Shutdown::default()).unwrap();
    let events = broadcast.subscribe();
    (broadcast, events)
}

/// Skips events until the expected one.
async fn expect(events: &mut Subscription<u32>, is_expected: impl Fn(&Event<u32>) -> bool) {
    timeout(PATIENCE, async { while !is_expected(&events.next().await) {} }).await.unwrap();
}

async fn expect_lost(events: &mut Subscription<u32>) {
    expect(events, |event| *event == Event::Lost).await;
}

/// Sends a hint repeatedly until the other node receives it. One attempt is not enough, because on
/// a busy machine, a node may reconnect at any time and miss a hint.
async fn expect_to_reach(from: &Broadcast<u32>, to: &mut Subscription<u32>, sent: u32) {
    let repeat = async {
        loop {
            from.send(sent);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let is_sent = |event: &_| matches!(event, Event::Remote { hint, .. } if *hint == sent);
    tokio::select! { () = repeat => {}, () = expect(to, is_sent) => {} }
}

/// A Redis server that only this test uses.
struct Server {
    process: Child,
    port: u16,
    _data: Data,
}

impl Server {
    async fn start(config: &str, options: &[&str]) -> Option<Self> {
        if !testing::installed("redis-server") {
            return None;
        }

        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let data = Data::local();
        let file = data.directory().join("redis.conf");
        std::fs::write(&file, format!("port {port}\nbind 127.0.0.1\n{config}")).unwrap();

        let mut command = Command::new("redis-server");
        command.arg(file).args(options).current_dir(data.directory()).stdout(Stdio::null());
        let server = Self { process: command.spawn().unwrap(), port, _data: data };

        let listens = async || TcpStream::connect(("127.0.0.1", port)).await.is_ok();
        testing::until("Redis listens", listens).await;
        Some(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test]
async fn a_watcher_wakes_for_the_watched_hint_and_not_for_other_hints() {
    let (broadcast, mut events) = open(None);
    let mut watch = broadcast.watch(1);
    drop(broadcast.watch(1));

    broadcast.send(2);
    assert!(watch.changed().now_or_never().is_none());
    broadcast.send(1);
    broadcast.send(1);
    assert!(watch.changed().now_or_never().is_some());
    assert!(watch.changed().now_or_never().is_none());
    assert_eq!(events.next().await, Event::Local(2));

    (0..10_000).for_each(|hint| broadcast.send(hint));
    assert_eq!(events.next().await, Event::Lost);
}

#[tokio::test]
async fn a_hint_that_a_connection_sends_during_shutdown_still_reaches_other_nodes() {
    let Some(server) = Server::start("", &[]).await else { return };
    let url = format!("redis://127.0.0.1:{}", server.port);
    let (_receiver, mut events) = open(Some(&url));
    expect_lost(&mut events).await;

    let node = async move {
        let shutdown = Shutdown::default();
        let sender = Broadcast::<u32>::open(Some(&url), "test", &shutdown).unwrap();
        let canceled = shutdown.canceled.clone();
        shutdown.connections.spawn(async move {
            canceled.cancelled().await;
            sender.send(7);
        });
        shutdown.run(Duration::ZERO).await;
    };
    // Run the node on its own runtime, which drops all remaining tasks after the shutdown, as a
    // process exit would.
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tokio::task::spawn_blocking(move || runtime().block_on(node)).await.unwrap();

    expect(&mut events, |event| matches!(event, Event::Remote { hint: 7, .. })).await;
}

#[tokio::test]
async fn queued_hints_are_sent_in_order_without_duplicates() {
    let Some(server) = Server::start("", &[]).await else { return };
    let url = format!("redis://127.0.0.1:{}", server.port);
    let (sender, _) = open(Some(&url));
    let (receiver, mut events) = open(Some(&url));
    expect_lost(&mut events).await;

    for hint in [1, 2, 3, 1] {
        sender.send(hint);
    }
    for expected in [2, 3, 1] {
        let is_next = |event: &_| match event {
            Event::Remote { hint, .. } => {
                assert_eq!(*hint, expected);
                true
            }
            _ => false,
        };
        expect(&mut events, is_next).await;
    }

    let mut watch = receiver.watch(9_999);
    (0..10_000).for_each(|hint| sender.send(hint));
    timeout(PATIENCE, watch.changed()).await.unwrap();
}

#[tokio::test]
async fn nodes_poll_while_redis_is_down_or_silent_and_recover_afterward() {
    let Some(server) = Server::start("", &[]).await else { return };
    let (direct, mut direct_events) = open(Some(&format!("redis://127.0.0.1:{}", server.port)));
    expect_lost(&mut direct_events).await;

    // Bind the proxy's port without listening yet, so that it refuses connections, as if Redis were
    // down.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let (proxied, mut events) = open(Some(&format!("redis://{}", socket.local_addr().unwrap())));
    proxied.send(1);
    assert_eq!(events.next().await, Event::Local(1));
    timeout(PATIENCE, proxied.watch(2).changed()).await.unwrap();

    let listener = socket.listen(8).unwrap();
    let silence = watch::Sender::new(());
    let signal = silence.clone();
    let port = server.port;
    tokio::spawn(async move {
        while let Ok((mut node, _)) = listener.accept().await {
            let mut redis = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            let mut silence = signal.subscribe();
            tokio::spawn(async move {
                tokio::select! {
                    _ = tokio::io::copy_bidirectional(&mut node, &mut redis) => {}
                    _ = silence.changed() => std::future::pending().await,
                }
            });
        }
    });

    for hint in [3, 4] {
        // After each reconnect, both nodes are told that they may have missed hints.
        expect_lost(&mut events).await;
        expect_lost(&mut direct_events).await;
        expect_to_reach(&direct, &mut events, hint).await;
        expect_to_reach(&proxied, &mut direct_events, hint).await;
        silence.send_replace(());
    }
}

#[tokio::test]
async fn broadcasts_work_with_redis_sentinel_and_redis_cluster_urls() {
    let Some(primary) = Server::start("requirepass secret", &[]).await else { return };
    let monitor = format!(
        "sentinel monitor main 127.0.0.1 {} 1\nsentinel auth-pass main secret",
        primary.port
    );

    let sentinel = Server::start(&monitor, &["--sentinel"]).await.unwrap();

    let bus = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let cluster =
        Server::start(&format!("cluster-enabled yes\ncluster-port {bus}"), &[]).await.unwrap();
    let port = cluster.port.to_string();
    testing::program("redis-cli", &["-p", &port, "cluster", "addslotsrange", "0", "16383"]);

    for url in [
        format!("redis+sentinel://:secret@127.0.0.1:{}/main", sentinel.port),
        format!("redis+cluster://127.0.0.1:{port}"),
    ] {
        let (sender, _) = open(Some(&url));
        let (_receiver, mut events) = open(Some(&url));
        expect_to_reach(&sender, &mut events, 7).await;
    }
}
