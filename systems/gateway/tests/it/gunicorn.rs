//! Compares the gateway with nginx under slow clients. Each proxy runs in front of its own gunicorn
//! with two workers.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use testing::{has_python, installed, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::applications::{SITES, Site};
use crate::observe::Process;
use crate::support::{free_address, full, read, request, send_from};

const SLOW_CLIENTS: usize = 20;

async fn start(command: &mut Command, address: SocketAddr) -> Site {
    let site = Site(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    until("a server listens", || async { TcpStream::connect(address).await.is_ok() }).await;
    site
}

async fn gunicorn(address: SocketAddr) -> Site {
    let mut command = Command::new("python3");
    command.args("-B -m gunicorn --no-control-socket --workers 2 flask_site:app --bind".split(' '));
    start(command.arg(address.to_string()).current_dir(SITES), address).await
}

/// Starts nginx as a proxy with its default buffers and timeouts. `protocol` is empty, or `http2`.
pub(crate) async fn nginx(
    directory: &Path,
    address: SocketAddr,
    protocol: &str,
    upstream: SocketAddr,
) -> Site {
    nginx_with(directory, address, protocol, &format!("proxy_pass http://{upstream};")).await
}

/// Like [`nginx`], but uses the nginx directives in `location` for all paths.
pub(crate) async fn nginx_with(
    directory: &Path,
    address: SocketAddr,
    protocol: &str,
    location: &str,
) -> Site {
    nginx_with_zones(directory, address, protocol, "", location).await
}

/// Like [`nginx_with`], but also adds the directives in `zones` to the `http` block, where nginx
/// declares shared memory zones.
pub(crate) async fn nginx_with_zones(
    directory: &Path,
    address: SocketAddr,
    protocol: &str,
    zones: &str,
    location: &str,
) -> Site {
    let config = format!(
        "daemon off; master_process off; pid nginx.pid;
         events {{ worker_connections 12000; }}
         http {{
             access_log off; client_max_body_size 0; proxy_http_version 1.1; {zones}
             client_body_temp_path a; proxy_temp_path b; fastcgi_temp_path c; \
             uwsgi_temp_path d; scgi_temp_path e;
             server {{ listen {address} {protocol}; location / {{ {location} }} }}
         }}"
    );
    std::fs::write(directory.join("nginx.conf"), config).unwrap();

    let mut command = Command::new("nginx");
    start(command.arg("-p").arg(directory).args(["-c", "nginx.conf", "-e", "stderr"]), address)
        .await
}

async fn connect(proxy: SocketAddr, head: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 9], 0).into()).unwrap();
    socket.set_recv_buffer_size(32 << 10).unwrap();
    let mut stream = socket.connect(proxy).await.unwrap();
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

/// Begins uploads and downloads of 8 MB, which continue at 50 kB/s. Returns one task for each
/// transfer. A task ends if its transfer is aborted.
async fn begin_slow_transfers(proxy: SocketAddr) -> JoinSet<()> {
    let mut transfers = JoinSet::new();
    for _ in 0..SLOW_CLIENTS {
        let mut upload =
            connect(proxy, "POST /upload HTTP/1.1\r\nhost: a\r\ncontent-length: 8000000\r\n\r\n")
                .await;
        upload.write_all(&vec![0; 200_000]).await.unwrap();
        transfers.spawn(async move {
            while upload.write_all(&[0; 5000]).await.is_ok() {
                sleep(Duration::from_millis(100)).await;
            }
        });

        let mut download = connect(proxy, "GET /large HTTP/1.1\r\nhost: a\r\n\r\n").await;
        let mut start = [0; 12];
        let began = timeout(Duration::from_secs(20), download.read_exact(&mut start)).await;
        began.expect("the slow clients occupy both workers").unwrap();
        assert_eq!(&start, b"HTTP/1.1 200");
        transfers.spawn(async move {
            while download.read_exact(&mut [0; 5000]).await.is_ok() {
                sleep(Duration::from_millis(100)).await;
            }
        });
    }
    transfers
}

async fn latency(proxy: SocketAddr) -> Duration {
    let start = Instant::now();
    let answer =
        read(send_from([127, 0, 0, 10], proxy, request("/me").body(full("")).unwrap()).await).await;
    assert_eq!(answer.status, 200);
    start.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_shields_other_clients_from_slow_clients_about_as_well_as_nginx() {
    if !has_python(&["flask", "gunicorn"]) || !installed("nginx") {
        return;
    }

    let directory = tempfile::tempdir().unwrap();
    let [ours, theirs, peer] = [45, 46, 47].map(free_address);
    let _servers = join_all([ours, theirs].map(gunicorn)).await;
    let _nginx = nginx(directory.path(), peer, "", theirs).await;
    let gateway = Process::start(&[], directory.path(), "", ours);

    let proxies = [gateway.address, peer];
    let mut transfers = join_all(proxies.map(begin_slow_transfers)).await;

    // Alternate between the proxies, so that other work on this machine delays both equally.
    let mut latencies = [Vec::new(), Vec::new()];
    for _ in 0..if testing::is_long() { 501 } else { 41 } {
        for (proxy, latencies) in proxies.iter().zip(&mut latencies) {
            latencies.push(latency(*proxy).await);
        }
        sleep(Duration::from_millis(10)).await;
    }

    let [gateway, nginx] = latencies.map(|mut latencies| {
        latencies.sort();
        latencies[latencies.len() / 2]
    });
    println!("median latency: {gateway:?} behind the gateway, {nginx:?} behind nginx");
    assert!(gateway <= 2 * nginx + Duration::from_millis(20));
    assert!(transfers[0].try_join_next().is_none(), "a slow transfer ended prematurely");
}
