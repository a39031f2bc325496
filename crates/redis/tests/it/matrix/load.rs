//! Scenarios with heavy load: a large fleet during a Redis stall, a slow server, a flood, a burst,
//! and a busy process.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use test_support::is_long_run;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Mutex;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep};
use voussoir_redis::{Redis, SharedLimiter, WhenDown};

use crate::deployment::{self, Certificates, words};
use crate::server::{Server, free_port};
use crate::{options, try_connect};

/// The flood and burst tests slow Redis and their timeouts down by this factor, so that the
/// machine's scheduling noise does not affect the results.
const SLOW_MOTION: u32 = 10;

/// The CPU time that Redis spends on one check.
const CHECK_TIME: Duration = Duration::from_micros(16);

#[ignore = "needs a quiet machine; `.ci/run long` runs it"]
#[tokio::test]
async fn a_fleet_of_200_clients_mostly_keeps_its_connections_in_a_short_redis_stall() {
    let Some(server) = server_of_long_run(&[]) else { return };
    let model = Model::start(&server, costly_handshake);

    let stall = Duration::from_millis(300);
    let connections = stall_fleet(&server, &model.url, 200, stall, Duration::from_secs(4)).await;
    assert!(connections <= 20);
}

#[ignore = "needs a quiet machine; `.ci/run long` runs it"]
#[tokio::test]
async fn a_fleet_of_300_tls_clients_recovers_from_a_long_redis_stall() {
    let Some(certificates) = Certificates::with("rsa:2048", "IP:127.0.0.1") else { return };
    let port = free_port();
    let options = [certificates.server_options(port), words("--tls-auth-clients no")].concat();
    let Some(server) = server_of_long_run(&options) else { return };
    let url = format!("rediss://127.0.0.1:{port}?ca_file={}", certificates.path("ca.pem"));

    let stall = Duration::from_millis(1_500);
    let connections = stall_fleet(&server, &url, 300, stall, Duration::from_secs(8)).await;
    assert!(connections <= 2 * 300);
}

#[ignore = "needs a quiet machine and an optimized build; `.ci/run long` runs it"]
#[tokio::test]
async fn a_slow_redis_causes_no_denials_if_when_down_is_set_to_allow() {
    // Each command of the neighbor stays below the timeout, but more checks arrive during it than
    // the 256 that can be in flight. So they back up, however fast the machine is.
    for (rate, command_millis) in [(12_000, 30), (16_000, 22)] {
        let Some(server) = server_of_long_run(&[]) else { return };
        let redis = try_connect(&server.url()).await.unwrap();
        let mut neighbor = server.connection();
        let command = block_for(Duration::from_millis(command_millis));
        thread::spawn(move || while command.exec(&mut neighbor).is_ok() {});

        let p99 = send_checks(std::slice::from_ref(&redis), rate, Duration::from_secs(6)).await;
        let stats = redis.stats();
        println!("slow | {rate} checks per second | p99 {p99:?} | {stats:?}");
        assert!(p99 < Duration::from_millis(600));
        assert!(stats.outages > 0);
        assert_eq!(stats.connections, 1);
    }
}

#[ignore = "needs a quiet machine; `.ci/run long` runs it"]
#[tokio::test]
async fn a_process_that_keeps_blocking_its_runtime_does_not_trigger_the_redis_fallback() {
    let Some(server) = server_of_long_run(&[]) else { return };
    let fleet = connect_fleet(&server.url(), 1).await;
    tokio::spawn(async {
        loop {
            thread::sleep(Duration::from_millis(75));
            yield_now().await;
        }
    });

    send_checks(&fleet, 1_000, Duration::from_secs(6)).await;
    assert_eq!(fallbacks(&fleet), 0);
}

#[ignore = "measures time, so it must run alone; `.ci/run` runs it"]
#[tokio::test]
async fn sixteen_flooding_processes_together_admit_exactly_the_rate_limit() {
    let Some(server) = Server::start(&[]) else { return };
    assert_eq!(admitted_in_slow_motion(&server, 16, 16 * 512, 1).await, 3_000);
}

#[ignore = "measures time, so it must run alone; `.ci/run` runs it"]
#[tokio::test]
async fn a_burst_of_distinct_keys_does_not_trigger_the_redis_fallback() {
    let Some(server) = Server::start(&[]) else { return };
    assert_eq!(admitted_in_slow_motion(&server, 1, 4_096, 4_096).await, 4_096);
}

pub(super) fn server_of_long_run(options: &[String]) -> Option<Server> {
    if !is_long_run() {
        test_support::report_skipped_test("needs VOUSSOIR_LONG=1");
        return None;
    }
    deployment::server(&[options, &words("--enable-debug-command yes")].concat())
}

/// Returns a command that blocks Redis's only thread without using the CPU.
fn block_for(time: Duration) -> redis::Cmd {
    redis::cmd("DEBUG").arg("SLEEP").arg(time.as_secs_f64()).clone()
}

pub(super) async fn connect_fleet(url: &str, processes: u32) -> Vec<Redis> {
    let mut fleet = Vec::new();
    for _ in 0..processes {
        fleet.push(try_connect(url).await.unwrap());
    }
    fleet
}

pub(super) fn fallbacks(fleet: &[Redis]) -> u64 {
    fleet.iter().map(|redis| redis.stats().fallback_decisions).sum()
}

/// Connects `processes` clients, and stalls Redis once while they send rate limit checks. Asserts
/// that after the time `recovery`, fewer than 5% of the checks use the fallback. Returns the number
/// of new connections to Redis.
async fn stall_fleet(
    server: &Server,
    url: &str,
    processes: u32,
    stall: Duration,
    recovery: Duration,
) -> u32 {
    const WATCHED: Duration = Duration::from_secs(4);

    let fleet = connect_fleet(url, processes).await;
    let rate = processes * 10;
    let mut admin = server.connection();
    let connections = || server.info::<u32>("total_connections_received").unwrap();
    let connections_before = connections();

    admin.send_packed_command(&block_for(stall).get_packed_command()).unwrap();
    let watch = async {
        sleep(recovery).await;
        fallbacks(&fleet)
    };
    let (_, early) = tokio::join!(send_checks(&fleet, rate, recovery + WATCHED), watch);
    let late = fallbacks(&fleet) - early;

    // Subtract the connection that `server.info` itself opens.
    let new_connections = connections() - connections_before - 1;
    println!(
        "fleet of {processes} | {early} fallbacks, and {late} after {recovery:?} | \
         {new_connections} connections"
    );
    assert!(early > 0, "nobody has noticed the stall");
    assert!(late < u64::from(rate) * WATCHED.as_secs() / 20);
    new_connections
}

/// Sends `rate` checks per second for new keys, spread over the fleet, and asserts that none is
/// denied. Returns the 99th percentile of the latency.
pub(super) async fn send_checks(fleet: &[Redis], rate: u32, time: Duration) -> Duration {
    let build = |redis| options("1000000/s").when_down(WhenDown::Allow).build(redis).unwrap();
    let limiters: Vec<_> = fleet.iter().map(build).collect();
    let start = Instant::now();
    let mut checks = JoinSet::new();

    while start.elapsed() < time {
        let due = (start.elapsed() * rate).as_secs() as usize;
        for key in checks.len()..due {
            checks.spawn(timed_check(limiters[key % limiters.len()].clone(), key));
        }
        sleep(Duration::from_millis(2)).await;
    }

    let mut results = checks.join_all().await;
    assert_eq!(
        results.iter().filter(|(is_allowed, _)| !is_allowed).count(),
        0,
        "checks were denied"
    );
    results.sort_by_key(|(_, latency)| *latency);
    results[results.len() * 99 / 100].1
}

async fn timed_check(limiter: SharedLimiter, key: usize) -> (bool, Duration) {
    let start = Instant::now();
    (limiter.check(&key.to_string()).await.is_allowed(), start.elapsed())
}

/// Starts `checks` rate limit checks at once, with a limit of 3,000 per key, and returns how many
/// of them were allowed. Meanwhile, a bystander checks a key of its own at a steady rate. Asserts
/// that no check uses the fallback.
async fn admitted_in_slow_motion(
    server: &Server,
    processes: u32,
    checks: usize,
    keys: usize,
) -> usize {
    let thread = Arc::new(Mutex::new(()));
    let model = Model::start(server, move |client, server| {
        slow_motion(client, server, Arc::clone(&thread))
    });
    let fleet = connect_fleet(&model.url, processes).await;
    let build = |redis: &Redis| {
        let redis = redis.clone().with_timeout(Duration::from_millis(50) * SLOW_MOTION);
        options("3000/365day").when_down(WhenDown::default()).build(&redis).unwrap()
    };
    let limiters: Vec<_> = fleet.iter().map(build).collect();

    let bystander = async {
        while limiters[0].check("bystander").await.is_allowed() {
            sleep(Duration::from_millis(5) * SLOW_MOTION).await;
        }
    };
    let check =
        |number: usize| timed_check(limiters[number % limiters.len()].clone(), number % keys);
    let checks: JoinSet<_> = (0..checks).map(check).collect();
    let results = tokio::select! {
        results = checks.join_all() => results,
        () = bystander => panic!("the other client was denied"),
    };

    assert_eq!(fallbacks(&fleet), 0);
    results.iter().filter(|(is_allowed, _)| *is_allowed).count()
}

/// A proxy that simulates the time that Redis spends on its work. It has its own thread, so that a
/// busy client does not slow it down.
struct Model {
    url: String,
    runtime: Option<Runtime>,
}

impl Model {
    fn start<F>(
        server: &Server,
        forward: impl Fn(TcpStream, TcpStream) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let url = format!("redis://{}", socket.local_addr().unwrap());
        let listener = {
            let _context = runtime.enter();
            socket.listen(1_024).unwrap()
        };

        let port = server.port();
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                client.set_nodelay(true).unwrap();
                server.set_nodelay(true).unwrap();
                tokio::spawn(forward(client, server));
            }
        });
        Self { url, runtime: Some(runtime) }
    }
}

impl Drop for Model {
    fn drop(&mut self) {
        self.runtime.take().unwrap().shutdown_background();
    }
}

/// Blocks Redis for 3 ms with each new connection, as a TLS handshake does.
async fn costly_handshake(mut client: TcpStream, mut server: TcpStream) -> io::Result<()> {
    server.write_all(&block_for(Duration::from_millis(3)).get_packed_command()).await?;
    server.read_exact(&mut [0; b"+OK\r\n".len()]).await?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}

/// Forwards a client's commands at the slowed-down speed of Redis. Like the single-threaded Redis,
/// it serves one client at a time, up to 16 KiB per turn. The `thread` mutex enforces the turns.
async fn slow_motion(
    client: TcpStream,
    server: TcpStream,
    thread: Arc<Mutex<()>>,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });

    let mut buffer = vec![0; 16_384];
    while let length @ 1.. = from_client.read(&mut buffer).await? {
        let commands = &buffer[..length];
        let checks = String::from_utf8_lossy(commands).matches("EVAL").count() as u32;

        let _turn = thread.lock().await;
        sleep(CHECK_TIME * SLOW_MOTION * checks).await;
        to_server.write_all(commands).await?;
    }
    Ok(())
}
