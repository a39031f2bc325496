//! The conformance tests for recovery. While a dependency fails, every request to a running node
//! must still get a response, and `/metrics` must show the fault (a `Disconnect` can be exempt).
//! Soon after the fault ends, `System::probe` (one round of a normal user's requests) must work
//! again.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fastrand::Rng;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::Result;
use super::background::Background;
use super::client::Client;
use super::deployment::Deployment;
use super::process::Process;
use super::proxy::Proxy;
use super::request::Request;
use super::system::{Dependency, System};

/// How soon after the end of a fault `System::probe` must work again.
const RECOVERY: Duration = Duration::from_secs(15);

/// The time within which `/metrics` must show a fault.
const VISIBLE: Duration = Duration::from_secs(45);

/// The number of users. To generate load, they all run `System::probe` at the same time once per
/// `PERIOD`, which fills the nodes' connection pools.
const USERS: usize = 16;
const PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Kills the process with SIGKILL, and restarts it when the fault ends.
    Kill,
    /// Stops the process with SIGSTOP, and resumes it with SIGCONT when the fault ends.
    Freeze,
    /// The existing connections stay silent permanently, but new ones work.
    Disconnect,
    /// All existing connections go silent permanently. New ones are silent, too, until the fault
    /// ends.
    Partition,
}

impl Fault {
    pub(super) const ALL: [Self; 4] = [Self::Kill, Self::Freeze, Self::Disconnect, Self::Partition];
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    pub(super) dependency: Dependency,
    pub(super) metric: &'static str,
    pub(super) fault: Fault,
    pub(super) is_busy: bool,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = match self.fault {
            Fault::Kill => "killed",
            Fault::Freeze => "frozen",
            Fault::Disconnect => "disconnected",
            Fault::Partition => "partitioned",
        };
        let load = if self.is_busy { "busy" } else { "idle" };
        write!(f, "{:?} {fault}, {load}", self.dependency)
    }
}

pub(super) async fn play<S: System>(
    deployment: &mut Deployment<'_, S>,
    outage: Outage,
    random: &mut Rng,
) -> Result<String> {
    let system = deployment.system;
    let mut users = Vec::new();
    for node in 0..USERS {
        users.push(deployment.user(node).await?);
    }

    let probed = probe_together(system, &users).await;
    probed.map_err(|error| format!("before the fault, the probe failed: {error}"))?;

    let monitor = Monitor::start(deployment, outage.metric).await?;
    // If the failing dependency is another node (a peer), keep each user on one node. A load
    // balancer would not send users from a healthy node to the broken one either.
    let is_peer = outage.dependency == Dependency::Peer;
    let load: Vec<_> =
        users.iter().map(|user| if is_peer { user.pinned() } else { user.clone() }).collect();
    let (is_loaded, load_state) = watch::channel(outage.is_busy);
    let loading = join_all(load.iter().map(|user| keep_probing(system, user, load_state.clone())));

    let disturbing = async {
        sleep(Duration::from_millis(random.u64(1_000..1_100))).await;
        let hold = Duration::from_millis(random.u64(3_000..8_000));
        let recovery = disturb(deployment, outage, hold, &users, &monitor).await;
        is_loaded.send_replace(false);
        recovery
    };
    let (failures, recovery) = tokio::join!(loading, disturbing);
    let recovery = recovery?;

    // Leave out the users of the last node if it was killed or frozen, because they cannot expect a
    // response.
    let is_down = is_peer && matches!(outage.fault, Fault::Kill | Fault::Freeze);
    let nodes = deployment.nodes.len();
    let served =
        users.iter().enumerate().filter(|(index, _)| !is_down || index % nodes != nodes - 1);
    let mut slowest = Duration::ZERO;

    for exchange in served.flat_map(|(_, user)| user.take_log()) {
        if let Some(violation) = exchange.violation {
            return Err(violation.into());
        }
        slowest = slowest.max(exchange.latency);
    }

    // `disturb` has already checked that `/metrics` shows every fault except `Disconnect`. A
    // `Disconnect` only has to show in `/metrics` if a request has failed, because a node may
    // replace its silent connections before any user notices.
    let failures: usize = failures.iter().sum();
    let is_noticed = failures > 0 && !is_peer;
    if is_noticed && !monitor.has_seen_fault() {
        // Give the monitor time for another scrape. The only failures may be timeouts that happened
        // just now, after its last scrape.
        sleep(2 * PERIOD).await;
    }
    ensure!(!is_noticed || monitor.has_seen_fault(), "{}", invisible(outage));

    Ok(format!("{failures} failures, slowest answer {slowest:.1?}, recovered after {recovery:.1?}"))
}

/// Injects the fault, and ends it later. Returns how long the probe took to work again after the
/// fault's end.
async fn disturb(
    deployment: &mut Deployment<'_, impl System>,
    outage: Outage,
    hold: Duration,
    users: &[Client],
    monitor: &Monitor,
) -> Result<Duration> {
    let system = deployment.system;
    let limit = RECOVERY + deployment.description.lease;
    let first = users[0].pinned();

    begin(deployment, outage);
    if outage.fault != Fault::Disconnect {
        let start = Instant::now();
        sleep(hold).await;

        // Send requests until `/metrics` shows the fault, because an idle node may only notice it
        // through a request.
        while !monitor.has_seen_fault() {
            ensure!(start.elapsed() < VISIBLE, "{}", invisible(outage));
            _ = system.probe(&first).await;
            sleep(PERIOD).await;
        }

        if outage.dependency == Dependency::Peer {
            let worked = first_success(system, &first, Instant::now(), limit).await;
            worked.map_err(|error| format!("while the peer is down, {error}"))?;
        } else if outage.is_busy {
            // Keep the fault going until this probe has finished. Otherwise, the end of the fault
            // could unblock a request that has no deadline, and hide that bug.
            _ = system.probe(&first).await;
        }
        end(deployment, outage).await?;
    }

    // Measure the recovery with a single user first. Many users at once would make the node try all
    // its pooled connections and discard the dead ones, so it would recover more easily.
    let ended = Instant::now();
    let after_fault = |error| format!("after the fault, {error}");
    let recovery = first_success(system, &users[0], ended, limit).await.map_err(after_fault)?;
    loop {
        let is_last_chance = ended.elapsed() > limit;
        match probe_together(system, users).await {
            Ok(()) => return Ok(recovery),
            Err(error) if is_last_chance => {
                return Err(
                    format!("{limit:?} after the fault, some users still fail: {error}").into()
                );
            }
            Err(_) => sleep(PERIOD).await,
        }
    }
}

/// Starts the fault in the dependency's server, or in the last node if the dependency is a peer.
fn begin(deployment: &mut Deployment<'_, impl System>, outage: Outage) {
    match outage.fault {
        Fault::Kill => process(deployment, outage).kill(),
        Fault::Freeze => _ = process(deployment, outage).freeze(),
        Fault::Disconnect => proxies(deployment, outage).for_each(Proxy::drop_connections),
        Fault::Partition => proxies(deployment, outage).for_each(Proxy::partition),
    }
}

async fn end(deployment: &mut Deployment<'_, impl System>, outage: Outage) -> Result {
    match outage.fault {
        Fault::Kill => {
            if let Some(server) = deployment.own_servers.remove(&outage.dependency) {
                deployment.own_servers.insert(outage.dependency, server.restart().await?);
                return Ok(());
            }
            let node = deployment.nodes.last_mut().expect("a cluster has nodes");
            node.process_mut().restart()?;
            node.wait_until_ready()?;
        }
        Fault::Freeze => process(deployment, outage).thaw(),
        Fault::Disconnect | Fault::Partition => {
            proxies(deployment, outage).for_each(Proxy::drop_connections);
        }
    }
    Ok(())
}

fn process<'a>(deployment: &'a mut Deployment<'_, impl System>, outage: Outage) -> &'a mut Process {
    match deployment.own_servers.get_mut(&outage.dependency) {
        Some(server) => &mut server.process,
        None => deployment.nodes.last_mut().expect("a cluster has nodes").process_mut(),
    }
}

/// Returns the proxies that an outage affects. If a server such as PostgreSQL fails, these are each
/// node's proxy to that server. If a peer fails, they are all proxies of the last node.
fn proxies<'a>(
    deployment: &'a Deployment<'_, impl System>,
    outage: Outage,
) -> std::vec::IntoIter<&'a Proxy> {
    let nodes = &deployment.nodes;
    let proxies: Vec<_> = match outage.dependency {
        Dependency::Peer => nodes[nodes.len() - 1].proxies.values().collect(),
        server => nodes.iter().map(|node| &node.proxies[&server]).collect(),
    };
    proxies.into_iter()
}

fn invisible(outage: Outage) -> String {
    format!("`/metrics` does not show the fault: `{}` is missing or has not changed", outage.metric)
}

async fn probe_together(system: &impl System, users: &[Client]) -> Result {
    // Let all probes finish even if one fails, so that every request is checked against its
    // deadline.
    join_all(users.iter().map(|user| system.probe(user))).await.into_iter().collect()
}

/// Runs a user's probe once per `PERIOD` while `is_loaded` is true, and returns how often it
/// failed.
async fn keep_probing(
    system: &impl System,
    user: &Client,
    is_loaded: watch::Receiver<bool>,
) -> usize {
    // Send the load from another address, so that it does not use up the rate limits of the users
    // who check the recovery.
    let user = user.moved();
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

    let mut failures = 0;
    while *is_loaded.borrow() {
        ticks.tick().await;
        failures += usize::from(system.probe(&user).await.is_err());
    }
    failures
}

/// Retries the probe until it works, and returns the time since `start`.
async fn first_success(
    system: &impl System,
    user: &Client,
    start: Instant,
    limit: Duration,
) -> Result<Duration> {
    let mut last_error = "its first request has no answer yet".to_owned();
    let attempts = async {
        while let Err(error) = system.probe(user).await {
            last_error = error.to_string();
            sleep(Duration::from_millis(500)).await;
        }
    };

    let is_in_time = timeout(limit.saturating_sub(start.elapsed()), attempts).await.is_ok();
    ensure!(is_in_time, "the probe does not work within {limit:?}: {last_error}");
    Ok(start.elapsed())
}

/// Scrapes a metric of the first node periodically, as Prometheus does.
struct Monitor {
    has_changed: Arc<AtomicBool>,
    _thread: Background,
}

impl Monitor {
    async fn start(deployment: &Deployment<'_, impl System>, metric: &'static str) -> Result<Self> {
        let client = deployment.anonymous(0);
        let request = Request::new("GET /metrics").port(deployment.description.metrics_port());
        let read = move || sum(client.clone(), request.clone(), metric);

        // Wait until two consecutive readings agree. A gauge may take a moment to settle after
        // startup, and that change would look like the fault.
        let mut healthy = read().await?;
        for _ in 0..10 {
            sleep(2 * PERIOD).await;
            let earlier = std::mem::replace(&mut healthy, read().await?);
            if earlier == healthy {
                let has_changed = Arc::new(AtomicBool::new(false));

                let flag = Arc::clone(&has_changed);
                let thread = Background::start(async move {
                    while !read().await.is_ok_and(|value| value != healthy) {
                        sleep(Duration::from_millis(250)).await;
                    }
                    flag.store(true, Ordering::Relaxed);
                });
                return Ok(Self { has_changed, _thread: thread });
            }
        }
        Err(format!("`{metric}` changes without a fault").into())
    }

    fn has_seen_fault(&self) -> bool {
        self.has_changed.load(Ordering::Relaxed)
    }
}

/// Returns the sum of all series in `/metrics` whose line contains `metric`, multiplied by 1,000.
async fn sum(client: Client, request: Request, metric: &str) -> Result<i64> {
    let metrics = client.ok(request).await?.text();
    let series = metrics.lines().filter(|line| !line.starts_with('#') && line.contains(metric));
    let values = series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    Ok((1_000.0 * values.sum::<f64>()) as i64)
}
