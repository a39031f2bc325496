//! Tests the recovery steps in the documentation of `LeasedSnowflake`. After Redis's clock has been
//! an hour ahead, those steps must make ids available again without causing duplicates.

use std::assert_matches;
use std::collections::HashSet;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};
use voussoir_idgen::NextError;
use voussoir_redis::{LeasedSnowflake, Redis, WorkerError};

use crate::oracle::edit;
use crate::proxy::{Proxy, rewriting};
use crate::server::Server;
use crate::snowflake::{KEY, start};
use crate::visibility::Log;
use crate::{connect, eventually, patient, skip_first_wait};

const PAGE: &str = include_str!("../../src/snowflake.rs");
const WARNING: &str = "Redis asks for a long wait before it leases a worker number";

const TTL: Duration = Duration::from_secs(2);
const HOUR: Duration = Duration::from_hours(1);

#[tokio::test]
async fn an_hour_long_wait_for_a_worker_id_is_logged_and_the_documented_recovery_works() {
    let Some(host) = Host::start() else { return };
    let (log, _guard) = Log::start();

    // A new Redis server leases no worker ids until an initial wait has passed. Make the server
    // store the end time of that wait while its clock is an hour ahead.
    host.set_clock_ahead(HOUR);
    eventually("the first wait has begun", async || {
        _ = timeout(TTL / 20, host.start_process(0)).await;
        host.server.query(&format!("EXISTS workers:{KEY}"))
    })
    .await;
    host.set_clock_ahead(Duration::ZERO);

    // Restarting the process is not enough, because Redis has stored the end time of its initial
    // wait, which is still an hour away.
    assert!(timeout(2 * TTL, host.start_process(0)).await.is_err());
    let warning = warnings(&log).pop().expect("the wait is logged");
    let wait = warning.split(" wait=").nth(1).and_then(|rest| rest.split(['.', 's']).next());
    assert!(wait.unwrap().parse::<u32>().unwrap() > 3500, "{warning}");
    assert!(warning.contains("clock"), "{warning}");

    host.run_from_page("HDEL");
    host.restart_process(0).await;
    assert_eq!(warnings(&log), [""; 0], "a wait of one ttl is normal");
}

#[tokio::test]
async fn the_documented_recovery_fixes_a_lease_that_starts_an_hour_in_the_future() {
    let Some(host) = Host::start() else { return };
    let stuck = host.start_process_with_a_future_lease(1).await;

    host.run_from_page("HDEL");
    stuck.release().await.unwrap();
    host.restart_process(1).await;
}

#[tokio::test]
async fn deleting_the_redis_key_frees_worker_ids_that_a_wrong_clock_left_taken() {
    let Some(host) = Host::start() else { return };
    let stuck = host.start_process_with_a_future_lease(0).await;

    host.run_from_page("HDEL");
    stuck.release().await.unwrap();
    let refused = host.start_process(0).await;
    assert_matches!(refused, Err(WorkerError::NoneFree { retry_after }) if retry_after > HOUR / 2);

    host.run_from_page("DEL");
    host.restart_process(0).await;
}

#[tokio::test]
async fn a_partitioned_lease_holders_ids_repeat_only_if_the_whole_redis_key_is_deleted() {
    let repeats_ids = async |command| {
        let host = Host::start()?;
        skip_first_wait(&host.server, KEY);
        let network = Proxy::start(host.port, Duration::ZERO).await;
        let redis = patient(Redis::connect_lazy(&network.url()).unwrap());

        // The holder gets its lease while the clock is ahead, so it can keep going for an hour
        // after it is cut off from Redis.
        host.set_clock_ahead(HOUR);
        let holder = start(&redis, 1, TTL).await.unwrap();
        network.set_target(Proxy::NOWHERE);
        network.drop_silently();
        host.set_clock_ahead(Duration::ZERO);

        // Run the recovery command, and let new processes take every worker id that they can get.
        host.run_from_page(command);
        let mut processes = vec![holder, host.restart_process(1).await];
        processes.extend(host.start_process(1).await.ok());
        Some(repeat_an_id(&processes).await)
    };

    let (Some(with_the_steps), Some(without_the_key)) =
        tokio::join!(repeats_ids("HDEL"), repeats_ids("DEL"))
    else {
        return;
    };
    assert!(!with_the_steps);
    assert!(without_the_key);
}

#[tokio::test]
async fn a_running_process_warns_once_if_all_worker_ids_stay_taken_for_an_hour() {
    let Some(server) = Server::start(&[]) else { return };
    skip_first_wait(&server, KEY);
    let _holder = start(&connect(&server).await, 0, HOUR).await.unwrap();
    let (log, _guard) = Log::start();

    // The process starts while Redis is unreachable, so only its background task finds out that it
    // must wait an hour for a worker id.
    let network = Proxy::start(Proxy::NOWHERE, Duration::ZERO).await;
    let redis = Redis::connect_lazy(&network.url()).unwrap();
    let ids = start(&redis, 0, TTL / 4).await.unwrap();
    network.set_target(server.port());

    let mut logged = Vec::new();
    eventually("the wait is logged", async || {
        logged = warnings(&log);
        !logged.is_empty()
    })
    .await;

    let calls = server.calls_of("time");
    eventually("it has asked again", async || server.calls_of("time") >= calls + 3).await;
    assert_eq!(logged.len() + warnings(&log).len(), 1);
    assert_eq!(ids.next().await, Err(NextError::NoLease));
}

/// A Redis server whose clock can be set ahead. libfaketime does not work with Redis's allocator,
/// so a proxy replaces the lease script, `workers.lua`, with a version that adds an offset to the
/// time.
struct Host {
    server: Server,
    /// The port of the proxy that replaces the lease script.
    port: u16,
}

impl Host {
    fn start() -> Option<Self> {
        let server = Server::start(&[])?;
        let script = edit(
            include_str!("../../src/workers.lua"),
            "call('TIME')",
            "call('TIME'); time[1] = time[1] + (call('GET', 'offset') or 0)",
        );

        let url = rewriting(&server, move |words| {
            if words.get(3).is_some_and(|key| key.starts_with(b"workers:")) {
                words.splice(..2, ["EVAL".into(), script.clone().into()]);
            }
        });
        let port = url.rsplit(':').next().unwrap().parse().unwrap();
        Some(Self { server, port })
    }

    fn set_clock_ahead(&self, by: Duration) {
        self.server.run(&format!("SET offset {}", by.as_secs()));
    }

    /// Runs the Redis command with this name exactly as the documentation of `LeasedSnowflake`
    /// shows it.
    fn run_from_page(&self, name: &str) {
        let command = PAGE.split('`').find(|code| code.starts_with(&format!("{name} ")));
        self.server.run(&command.expect("the page has the command").replace("KEY", KEY));
    }

    async fn start_process(&self, worker_bits: u32) -> Result<LeasedSnowflake, WorkerError> {
        let redis = Redis::connect_lazy(&format!("redis://127.0.0.1:{}", self.port)).unwrap();
        start(&patient(redis), worker_bits, TTL).await
    }

    /// Starts a process while the clock of a new server is ahead, and then corrects the clock.
    async fn start_process_with_a_future_lease(&self, worker_bits: u32) -> LeasedSnowflake {
        self.set_clock_ahead(HOUR);
        let ids = self.start_process(worker_bits).await.unwrap();
        self.set_clock_ahead(Duration::ZERO);

        assert_matches!(ids.next().await, Err(NextError::ClockBehind { .. }));
        ids
    }

    /// Restarts the process, which is the last recovery step, and checks that the process gets ids
    /// after waiting for one lease `TTL`.
    async fn restart_process(&self, worker_bits: u32) -> LeasedSnowflake {
        let began = Instant::now();
        let started = timeout(2 * TTL, self.start_process(worker_bits)).await;
        let ids = started.expect("the wait for a lease ends").unwrap();

        assert!(began.elapsed() >= TTL * 9 / 10, "lost leases had no time to expire");
        ids.next().await.unwrap();
        ids
    }
}

/// Returns the warnings about long waits that were logged since the last call.
fn warnings(log: &Log) -> Vec<String> {
    let mut lines = log.take_lines();
    lines.retain(|line| line.contains("WARN") && line.contains(WARNING));
    lines
}

/// Lets the processes take turns to make ids, and returns whether any id was made twice.
async fn repeat_an_id(processes: &[LeasedSnowflake]) -> bool {
    let mut made = HashSet::new();
    for _ in 0..100 {
        for ids in processes {
            if !made.insert(ids.next().await.unwrap()) {
                return true;
            }
        }
        sleep(Duration::from_millis(1)).await;
    }
    false
}
