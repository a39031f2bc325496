//! The conformance checks for isolation between clients. While one client attacks a route, a normal
//! user's requests (the *probe*) must never fail and must stay fast. Memory and disk usage must
//! stay bounded.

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

/// The limit on the probe's median latency in an unoptimized build. The limit is so high that it
/// only detects starvation. An unoptimized build is about ten times slower, so on a busy machine,
/// an attacker can take all of a node's CPU time without exceeding the rate limit.
const UNOPTIMIZED_LATENCY: Duration = Duration::from_secs(10);

/// The minimum number of times that the probe runs during an attack, and the pause after each.
const ROUNDS: usize = 5;
const PAUSE: Duration = Duration::from_millis(150);

/// A flood continues until it has received this many responses, which is enough to use up a
/// client's default burst. With a fixed duration instead, a slow machine would send too few
/// requests to matter. After `FLOOD_TIME`, the suite stops waiting for this count.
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
    // Use the ordinary request for the attacks on CPU time, because small requests cause the most
    // work per second. Use the largest request for the attacks on memory.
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

    // Stop the nodes before measuring their storage. Only then have they written everything out,
    // and merged SQLite's write-ahead log into the database file.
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
        "a client has stored {stored} bytes with {} of the largest requests: \
         expected at most {quota}",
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

/// Attacks each port with connections that are idle most of the time.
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
    /// The highest median latency among the different requests that the probe sends.
    latency: Duration,
    answers: usize,
}

/// Runs the probe during an attack. The probe and the attacker are both new users of the first
/// node, so earlier attacks have not used up their rate limits.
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
    let limit = if description.is_optimized { description.latency } else { UNOPTIMIZED_LATENCY };
    let (latency, line) = slowest_median(probe.take_log()).ok_or("the probe sent no request")?;
    ensure!(
        latency < limit,
        "the probe's `{line}` has a median latency of {latency:.0?}: expected {limit:?}"
    );

    Ok(Outcome { latency, answers: attacker.answers() })
}

/// Computes the median latency of each distinct request, and returns the highest one with its
/// request line. A single median over all requests would let fast reads hide slow writes.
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

/// The memory usage of each node before the attacks, and the limit on its growth.
struct Memory {
    before: Vec<u64>,
    limit: u64,
}

impl Memory {
    /// Measures the nodes' current memory usage. The limit on growth is raised by `cache`, the size
    /// in bytes of a cache that only the attacked route fills.
    fn of(deployment: &Deployment<'_, impl System>, cache: u64) -> Result<Self> {
        let before = deployment.nodes.iter().map(|node| node.process().memory("VmRSS"));
        let limit = deployment.description.memory + deployment.description.caches + cache;
        Ok(Self { before: before.collect::<Result<_>>()?, limit })
    }

    /// Returns the largest memory growth of any node, from before the attacks to its peak. Returns
    /// an error if that growth reaches the limit.
    fn growth(&self, deployment: &Deployment<'_, impl System>) -> Result<u64> {
        let mut growth = 0;
        for (node, before) in deployment.nodes.iter().zip(&self.before) {
            growth = growth.max(node.process().memory("VmHWM")?.saturating_sub(*before));
        }

        let limit = self.limit;
        ensure!(growth < limit, "memory grew by {growth} bytes: expected less than {limit}");
        Ok(growth)
    }
}
