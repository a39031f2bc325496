//! Isolation: while one client attacks a route, the probe never fails and stays fast, and memory and disk stay bounded.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fastrand::Rng;
use tokio::time::sleep;

use super::attack::{Attack, Attacker};
use super::client::Exchange;
use super::deployment::Deployment;
use super::request::Request;
use super::route::{Access, Route};
use super::system::System;
use super::{Result, largest};

/// The threshold for the probe's median latency without optimization, where it only detects a probe that starves. Such a
/// build is about ten times slower, and on a busy machine, even the requests within a client's rate limit take all of
/// its CPU time.
const UNOPTIMIZED_LATENCY: Duration = Duration::from_secs(10);

/// The minimum number of times that the probe runs during an attack, and the pause after each.
const ROUNDS: usize = 5;
const PAUSE: Duration = Duration::from_millis(150);

/// A flood lasts until it has this many responses, so that a slow machine does not make it harmless, but at most
/// `FLOOD_TIME`. That uses up the default burst of a client.
const FLOOD_ANSWERS: usize = 1_200;
const FLOOD_TIME: Duration = Duration::from_secs(4);

pub(super) async fn play(
    deployment: &mut Deployment<'_, impl System>,
    route: &Route,
    random: &mut Rng,
) -> Result<String> {
    let scout = deployment.user_of(0, route).await?;
    let largest = largest::request(&scout, route).await?;
    let mut latency = Duration::ZERO;

    let memory = Memory::of(deployment, route.cache)?;
    // Small requests make the most work per second, and large ones hold the most memory.
    let attacks = [
        (Attack::Flood, &route.request),
        (Attack::Disconnect, &route.request),
        (Attack::Trickle, &largest),
        (Attack::NeverRead, &largest),
    ];

    for (attack, request) in attacks {
        let withstood = withstand(deployment, attack, route, request, &memory, random);
        let outcome =
            withstood.await.map_err(|error| format!("while a client {attack}, {error}"))?;
        latency = latency.max(outcome.latency);
    }

    let growth = memory.growth(deployment)?;

    // Only a node that has stopped has stored everything, and has merged SQLite's write-ahead log into its file.
    deployment.stop_nodes()?;
    let before = deployment.stored()?;
    deployment.start_nodes(&[])?;

    let memory = Memory::of(deployment, route.cache)?;
    let withstood = withstand(deployment, Attack::Flood, route, &largest, &memory, random);
    let outcome = withstood.await;
    let outcome =
        outcome.map_err(|error| format!("while a client sends the largest fields, {error}"))?;
    let growth = growth.max(memory.growth(deployment)?);

    deployment.stop_nodes()?;
    let stored = deployment.stored()?.saturating_sub(before);
    let quota = route.quota.unwrap_or(deployment.description.quota);
    ensure!(
        stored <= quota,
        "a client has stored {stored} bytes with {} of the largest requests: expected at most {quota}",
        outcome.answers
    );

    Ok(format!(
        "median {} ms, memory +{} MB, disk +{} kB after {} large requests",
        latency.max(outcome.latency).as_millis(),
        growth / 1_000_000,
        stored / 1_000,
        outcome.answers
    ))
}

/// Attacks each port with idle connections.
pub(super) async fn hoard_connections(deployment: &Deployment<'_, impl System>) -> Result<String> {
    let mut routes: Vec<_> = deployment.description.routes.iter().collect();
    routes.sort_by_key(|route| {
        (route.request.port, route.path != "/healthz", route.access != Access::Public)
    });
    routes.dedup_by_key(|route| route.request.port);

    let memory = Memory::of(deployment, 0)?;
    let mut random = Rng::with_seed(0);
    let mut latency = Duration::ZERO;

    for route in routes {
        let request = &route.request;
        let withstood = withstand(deployment, Attack::Hoard, route, request, &memory, &mut random);
        let context =
            |error| format!("while a client hoards connections to {}, {error}", request.port);
        latency = latency.max(withstood.await.map_err(context)?.latency);
    }

    Ok(format!("median {} ms", latency.as_millis()))
}

struct Outcome {
    /// The median of the probe's slowest request.
    latency: Duration,
    answers: usize,
}

/// Runs the probe during an attack. Both are new users of the first node, with all of their limits left.
async fn withstand(
    deployment: &Deployment<'_, impl System>,
    attack: Attack,
    route: &Route,
    request: &Request,
    memory: &Memory,
    random: &mut Rng,
) -> Result<Outcome> {
    let probe = deployment.user(0).await?;
    let client = deployment.user_of(0, route).await?;
    let attacker = Attacker::start(attack, client, request.clone(), random.fork());
    while !attacker.has_started() {
        sleep(Duration::from_millis(10)).await;
    }

    let start = Instant::now();
    let is_weak = || attack == Attack::Flood && attacker.answers() < FLOOD_ANSWERS;
    let mut rounds = 0;
    while rounds < ROUNDS || (is_weak() && start.elapsed() < FLOOD_TIME) {
        let probed = deployment.system.probe(&probe).await;
        probed.map_err(|error| format!("the probe failed: {error}"))?;
        memory.growth(deployment)?;
        rounds += 1;
        sleep(PAUSE).await;
    }

    if let Some(violation) = attacker.violation() {
        return Err(format!("it got {violation}").into());
    }

    let description = &deployment.description;
    let bar = if description.is_optimized { description.latency } else { UNOPTIMIZED_LATENCY };
    let (latency, line) = slowest_median(probe.take_log()).ok_or("the probe sent no request")?;
    ensure!(
        latency < bar,
        "the probe's `{line}` has a median latency of {latency:.0?}: expected {bar:?}"
    );

    Ok(Outcome { latency, answers: attacker.answers() })
}

/// One median of all requests would let fast reads hide slow writes.
fn slowest_median(log: Vec<Exchange>) -> Option<(Duration, String)> {
    let mut latencies = BTreeMap::<_, Vec<_>>::new();
    for exchange in log {
        latencies.entry(exchange.line).or_default().push(exchange.latency);
    }

    let medians = latencies.into_iter().map(|(line, mut latencies)| {
        latencies.sort_unstable();
        (latencies[latencies.len() / 2], line)
    });
    medians.max()
}

/// The memory of each node before the attacks, and by how much it may grow.
struct Memory {
    before: Vec<u64>,
    bar: u64,
}

impl Memory {
    /// `cache` is the size of a cache that only the attacked route fills.
    fn of(deployment: &Deployment<'_, impl System>, cache: u64) -> Result<Self> {
        let before = deployment.nodes.iter().map(|node| node.process().memory("VmRSS"));
        let bar = deployment.description.memory + deployment.description.caches + cache;
        Ok(Self { before: before.collect::<Result<_>>()?, bar })
    }

    /// Returns by how much the peak of a node exceeds it, or an error if that is too much.
    fn growth(&self, deployment: &Deployment<'_, impl System>) -> Result<u64> {
        let mut growth = 0;
        for (node, before) in deployment.nodes.iter().zip(&self.before) {
            growth = growth.max(node.process().memory("VmHWM")?.saturating_sub(*before));
        }

        let bar = self.bar;
        ensure!(growth < bar, "memory grew by {growth} bytes: expected less than {bar}");
        Ok(growth)
    }
}
