//! The optional parts of a scenario.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use voussoir_core::ConfigError;
use voussoir_core::internal::Random;

use crate::model::bulkhead::ServerBulkhead;
use crate::model::call::CallKind;
use crate::random::{self, Draw, round_up};
use crate::scenario::Scenario;
use crate::scenario::fault::FaultKind;
use crate::scenario::generator::longest_service_time;
use crate::scenario::limits;
use crate::scenario::membership::ChangeKind;
use crate::simulation::Simulation;
use crate::time::{TICK, seconds};

/// An optional feature that [`Simulation::ingredient`] adds to scenarios.
///
/// All ingredients are off by default, because they would be unfair to a client that is not meant
/// to handle them. `Weights`, `Zones`, and `Standby` affect only scenarios with two or more
/// servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Ingredient {
    /// Servers have different [weights](crate::Server::weight). In half of these scenarios, a
    /// weight also changes during the run.
    Weights,
    /// Some servers are in another [zone](crate::Server::zone), which adds up to 10 ms of latency.
    /// The local zone can handle all the usual traffic.
    Zones,
    /// Servers are [slow](crate::Cluster::warm_up) for 2 to 20 s after they join or restart.
    SlowStart,
    /// Servers [join, leave, are replaced, or are announced again](crate::Cluster::watch). The
    /// total capacity never falls below what it was at the start.
    Membership,
    /// [`Call::send`](crate::Call::send) uses gRPC.
    Grpc,
    /// The client starts during the trouble, so it has never seen a healthy service.
    StartInOutage,
    /// Good callers cancel their calls before the timeout, usually in less than 1 s.
    ShortPatience,
    /// The service [publishes a rate limit](crate::Cluster::rate_limit) above the usual traffic. In
    /// half of these scenarios, it grants only half of that limit.
    RateLimit,
    /// The noisy neighbor, if there is one, sends up to three times as much work as the servers can
    /// handle, in calls that cost up to 20 times the usual. The servers have a long queue and a
    /// [fair bulkhead](ServerBulkhead::ByAccount).
    ///
    /// A bulkhead cannot interrupt a call. So unless you set the service time, the average heavy
    /// call takes at most a tenth of the other callers' timeout or `patience`.
    HeavyNeighbor,
    /// The calls come from a [pool](Scenario::worker_pool) with 2 to 20 times as many workers as
    /// the usual traffic needs.
    ///
    /// A client that fails fast can then violate `NoHarm`, because it fails jobs that stay safely
    /// in the baseline's queue. Give its policy `wait_for_breaker`, and [allow](Simulation::allow)
    /// `FailFast`.
    WorkerPool,
    /// The noisy neighbor, if there is one and it is not heavy, calls a [limited
    /// resource](CallKind::LimitedResource) up to 5 times per second.
    LimitedResource,
    /// A `Hang` fault affects only [10 to 99% of attempts](FaultKind::PartialHang).
    PartialHang,
    /// Up to half of the servers are [standbys](Scenario::standby). The primary servers can handle
    /// all the usual traffic.
    Standby,
}

impl Ingredient {
    /// All ingredients, in the order in which they are added to a scenario.
    pub const ALL: &[Self] = &[
        Self::Weights,
        Self::Zones,
        Self::Standby,
        Self::SlowStart,
        Self::Membership,
        Self::Grpc,
        Self::StartInOutage,
        Self::ShortPatience,
        Self::RateLimit,
        Self::HeavyNeighbor,
        Self::WorkerPool,
        Self::LimitedResource,
        Self::PartialHang,
    ];

    fn add(self, scenario: &mut Scenario, facts: &Simulation, random: &mut Random) {
        match self {
            Self::Weights | Self::Zones | Self::Standby if scenario.servers == 1 => {}
            Self::Weights => keeping_utilization(scenario, facts, |it| add_weights(it, random)),
            Self::Zones => keeping_utilization(scenario, facts, |it| add_zones(it, random)),
            Self::Standby => keeping_utilization(scenario, facts, |it| add_standby(it, random)),
            Self::SlowStart => scenario.warm_up = seconds(random.log_uniform(2.0, 20.0)),
            Self::Membership => add_membership(scenario, random),
            Self::Grpc => scenario.grpc = true,
            Self::StartInOutage => scenario.client_start = scenario.trouble().start,
            Self::ShortPatience => add_patience(scenario, random),
            Self::RateLimit => add_rate_limit(scenario, random),
            Self::HeavyNeighbor => add_heavy_neighbor(scenario, facts, random),
            Self::WorkerPool => add_worker_pool(scenario, random),
            Self::LimitedResource => add_limited_resource(scenario, random),
            Self::PartialHang => add_partial_hang(scenario, random),
        }
    }

    pub(crate) fn remove(self, scenario: &mut Scenario) {
        let weight_before = scenario.local_weight();
        let is_reweight = |kind| matches!(kind, ChangeKind::Weight(_));

        match self {
            Self::Weights => {
                scenario.weights.clear();
                scenario.changes.retain(|change| !is_reweight(change.kind));
            }
            Self::Zones => scenario.remote.clear(),
            Self::Standby => scenario.standby.clear(),
            Self::SlowStart => scenario.warm_up = Duration::ZERO,
            Self::Membership => {
                scenario.changes.retain(|change| is_reweight(change.kind));
                scenario.announce_every = None;
            }
            Self::Grpc => scenario.grpc = false,
            Self::StartInOutage => scenario.client_start = Duration::ZERO,
            Self::ShortPatience => scenario.patience = None,
            Self::RateLimit => scenario.rate_limit = None,
            Self::HeavyNeighbor => {
                scenario.neighbor.take_if(|neighbor| neighbor.kind == CallKind::Heavy);
                scenario.bulkhead = None;
            }
            Self::WorkerPool => scenario.worker_pool = None,
            Self::LimitedResource => {
                scenario.neighbor.take_if(|neighbor| neighbor.kind == CallKind::LimitedResource);
            }
            Self::PartialHang => {
                for fault in &mut scenario.faults {
                    if matches!(fault.kind, FaultKind::PartialHang { .. }) {
                        fault.kind = FaultKind::Hang;
                    }
                }
            }
        }

        spread_workers(scenario, weight_before);
    }
}

impl fmt::Display for Ingredient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Weights => "weights",
            Self::Zones => "zones",
            Self::SlowStart => "slow_start",
            Self::Membership => "membership",
            Self::Grpc => "grpc",
            Self::StartInOutage => "start_in_outage",
            Self::ShortPatience => "short_patience",
            Self::RateLimit => "rate_limit",
            Self::HeavyNeighbor => "heavy_neighbor",
            Self::WorkerPool => "worker_pool",
            Self::LimitedResource => "limited_resource",
            Self::PartialHang => "partial_hang",
            Self::Standby => "standby",
        })
    }
}

/// Parses a name such as `slow_start`.
impl FromStr for Ingredient {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let found = Self::ALL.iter().copied().find(|ingredient| ingredient.to_string() == text);
        found.ok_or_else(|| {
            let names: Vec<_> = Self::ALL.iter().map(ToString::to_string).collect();
            let expected = format!("one of {}", names.join(", "));
            ConfigError::new("ingredient", format_args!("{text:?}"), expected)
        })
    }
}

pub(crate) fn add_all(facts: &Simulation, scenario: &mut Scenario) {
    // Each ingredient has its own random stream, so that it shifts no other draws. The seeds are
    // indexed by the position in the enum, so a new variant belongs at the end.
    let mut stream = random::stream(!scenario.seed);
    let seeds: Vec<_> = Ingredient::ALL.iter().map(|_| stream.next_u64()).collect();

    for &ingredient in Ingredient::ALL {
        let random = &mut Random::seeded(seeds[ingredient as usize]);
        if random.fraction() < facts.share_of(ingredient) {
            ingredient.add(scenario, facts, random);
            facts.impose_on(scenario);
        }
    }
}

/// Changes which servers carry the traffic, and sizes them so that they are as busy as before, if
/// possible.
fn keeping_utilization(
    scenario: &mut Scenario,
    facts: &Simulation,
    change: impl FnOnce(&mut Scenario),
) {
    let weight_before = scenario.local_weight();
    let utilization = scenario.utilization(weight_before);

    change(scenario);
    spread_workers(scenario, weight_before);

    // Rounding the workers up has lowered the utilization, so lengthen the service time to make up
    // for it.
    let stretch = utilization / scenario.utilization(scenario.local_weight());
    let stretched = seconds(scenario.service_time.as_secs_f64() * stretch);
    let longest = longest_service_time(facts, scenario.timeout);
    scenario.service_time = stretched.min(longest).max(scenario.service_time);
}

/// Rescales the workers and the queue after `local_weight` has changed from `weight_before`, so
/// that the local primary servers together have at least as many workers and queue slots as before.
fn spread_workers(scenario: &mut Scenario, weight_before: f64) {
    let weight = scenario.local_weight();
    let workers_before = scenario.workers as f64;

    scenario.workers = round_up(workers_before * weight_before / weight);
    if let Some(queue) = &mut scenario.queue {
        *queue = round_up(*queue as f64 * scenario.workers as f64 / workers_before);
    }
}

fn add_weights(scenario: &mut Scenario, random: &mut Random) {
    let large = random.one_of(&[2, 3, 5, 10]);
    scenario.weights = (0..scenario.servers).map(|_| random.one_of(&[1, 1, 2, large])).collect();

    // Make sure that at least two weights differ.
    let first = random.index(scenario.servers);
    scenario.weights[first] = 1;
    scenario.weights[(first + 1) % scenario.servers] = large;

    if random.one_in(2) {
        // Double one server's weight during the run, and perhaps restore it later. The server may
        // be one that has a fault.
        let server = random.index(scenario.servers);
        let weight = scenario.weights[server];
        let grows_at = draw_time(scenario, random);
        let shrinks_at = draw_time(scenario, random);

        *scenario = scenario.clone().reweight(grows_at, server, 2 * weight);
        if shrinks_at > grows_at {
            *scenario = scenario.clone().reweight(shrinks_at, server, weight);
        }
    }
}

fn add_zones(scenario: &mut Scenario, random: &mut Random) {
    let count = (scenario.servers / random.one_of(&[2, 3])).max(1);
    let first = random.index(scenario.servers - count + 1);

    // Servers in one zone often fail together, so sometimes make the local zone consist of exactly
    // the servers that the first fault hits.
    let victims = scenario.faults.first().and_then(|fault| fault.servers.clone());
    let local = victims.filter(|_| random.one_in(3)).unwrap_or(first..first + count);

    scenario.remote = (0..scenario.servers).filter(|id| !local.contains(id)).collect();
    scenario.remote_latency = seconds(random.log_uniform(0.001, 0.01));
}

fn add_standby(scenario: &mut Scenario, random: &mut Random) {
    let servers = scenario.servers;
    let count = (servers / random.one_of(&[2, 3])).max(1);

    // Pick a local server to stay primary, because a scenario needs one, and make the servers after
    // it standbys.
    let local: Vec<_> = (0..servers).filter(|id| !scenario.remote.contains(id)).collect();
    let primary = random.one_of(&local);
    scenario.standby = (1..=count).map(|offset| (primary + offset) % servers).collect();
}

fn add_membership(scenario: &mut Scenario, random: &mut Random) {
    let count = random.one_of(&[0, 1, 1, 2, 3, scenario.servers.min(10)]);
    let mut times: Vec<_> = (0..count).map(|_| draw_time(scenario, random)).collect();
    times.sort();

    // Do not replace a server whose weight will change, because that change would be invalid once
    // the server has left.
    let is_reweighted = |id: &usize| scenario.changes.iter().any(|change| change.server == *id);
    let mut replaceable: Vec<_> = (0..scenario.servers).filter(|id| !is_reweighted(id)).collect();

    for at in times {
        if replaceable.is_empty() {
            break;
        }

        let old = scenario.member(replaceable.swap_remove(random.index(replaceable.len())));
        let new = scenario.all_servers();

        // The new server is like the old one and joins first, so each zone keeps its capacity.
        if !scenario.weights.is_empty() {
            scenario.weights.push(old.weight);
        }
        if old.is_remote {
            scenario.remote.insert(new);
        }
        if old.is_standby {
            scenario.standby.insert(new);
        }

        let later = draw_time(scenario, random).max(at);
        let grown = scenario.clone().join(at, new);
        *scenario = match random.index(4) {
            0 => grown,
            1 => grown.leave(later, new),
            2 => grown.leave(later, old.id),
            _ => grown.leave(at, old.id),
        };
    }

    if count == 0 || random.one_in(2) {
        let interval = seconds(random.log_uniform(1.0, 10.0));
        scenario.announce_every = Some(interval.max(scenario.end() / 100));
    }
}

fn add_patience(scenario: &mut Scenario, random: &mut Random) {
    let drawn = scenario.timeout.min(Duration::from_secs(1)).mul_f64(random.log_uniform(0.3, 0.9));
    // Allow at least four times the service time if the timeout permits, so that most calls to a
    // healthy server still end in time.
    scenario.patience =
        Some(drawn.max(4 * scenario.service_time).min(scenario.timeout.mul_f64(0.9)));
}

fn add_rate_limit(scenario: &mut Scenario, random: &mut Random) {
    let granted = round_up(scenario.rate * random.log_uniform(1.3, 4.0)) as u32;
    let published = granted * random.one_of(&[1, 2]);
    *scenario = scenario.clone().rate_limit(published, granted);
}

fn add_heavy_neighbor(scenario: &mut Scenario, facts: &Simulation, random: &mut Random) {
    /// Roughly the most calls that the neighbor sends, which bounds the CPU time of a run.
    const MOST_CALLS: f64 = 3000.0;

    let Some(mut neighbor) = scenario.neighbor else { return };

    // A bulkhead cannot interrupt a running call, so try to keep heavy calls short enough that the
    // other callers have time to wait for one.
    let longest_call = scenario.patience.unwrap_or(scenario.timeout) / 10;
    if facts.mean_service_time().is_none() {
        shorten_calls(scenario, (longest_call / 2).max(TICK));
    }
    let highest_cost = longest_call.div_duration_f64(scenario.service_time);
    neighbor.cost = random.log_uniform(1.0, 20.0).min(highest_cost).max(1.0);

    let capacity = scenario.rate / scenario.utilization(scenario.local_weight());
    let calls_per_second = random.log_uniform(1.0, 3.0) * capacity / neighbor.cost;
    let length = seconds(MOST_CALLS / calls_per_second).max(TICK);

    neighbor.kind = CallKind::Heavy;
    neighbor.rate = (calls_per_second / neighbor.burst as f64)
        .clamp(*limits::RATE.start(), *limits::RATE.end());
    neighbor.time.end = neighbor.time.end.min(neighbor.time.start + length);

    scenario.neighbor = Some(neighbor);
    scenario.bulkhead = Some(ServerBulkhead::ByAccount);
    scenario.queue = Some((10 * scenario.workers + 50).min(*limits::QUEUE.end()));
    // Add `Retry-After` to rejections, as the real `BulkheadLayer` does.
    scenario.retry_after = true;
}

fn add_worker_pool(scenario: &mut Scenario, random: &mut Random) {
    let usually_busy = (scenario.rate * scenario.service_time.as_secs_f64()).max(1.0);
    let workers = round_up(usually_busy * random.log_uniform(2.0, 20.0));
    scenario.worker_pool = Some(workers.min(*limits::WORKERS.end()));
}

fn add_limited_resource(scenario: &mut Scenario, random: &mut Random) {
    let neighbor = scenario.neighbor.as_mut().filter(|it| it.kind != CallKind::Heavy);
    let Some(neighbor) = neighbor else { return };

    neighbor.kind = CallKind::LimitedResource;
    neighbor.burst = 1;
    neighbor.rate = random.log_uniform(0.1, 5.0);
}

fn add_partial_hang(scenario: &mut Scenario, random: &mut Random) {
    let share = random.one_of(&[0.1, 0.3, 0.6, 0.9, 0.99]);
    for fault in scenario.faults.iter_mut().filter(|fault| fault.kind == FaultKind::Hang) {
        fault.kind = FaultKind::PartialHang { share };
    }
}

/// Limits the service time, and removes workers in proportion, but keeps at least one.
fn shorten_calls(scenario: &mut Scenario, longest: Duration) {
    let share = longest.div_duration_f64(scenario.service_time).min(1.0);

    scenario.workers = round_up(scenario.workers as f64 * share);
    scenario.service_time = scenario.service_time.min(longest);
}

/// Draws when a server joins, leaves, or changes its weight: usually during the `trouble` period,
/// and sometimes before it.
fn draw_time(scenario: &Scenario, random: &mut Random) -> Duration {
    let trouble = scenario.trouble.unwrap_or_default();
    if random.one_in(4) {
        random.up_to(trouble.start)
    } else {
        trouble.start + random.up_to(trouble.length())
    }
}
