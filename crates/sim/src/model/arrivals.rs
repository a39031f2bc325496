//! When the calls of a scenario arrive.

use std::time::Duration;

use voussoir_core::internal::Random;

use crate::model::call::{Call, CallKind};
use crate::random::Draw;
use crate::scenario::Scenario;
use crate::scenario::fault::FaultKind;
use crate::time::seconds;

// Good callers and the neighbor have separate random streams, so good calls arrive at the same
// times with and without the neighbor.
const GOOD_STREAM: u64 = 0xA11;
const NEIGHBOR_STREAM: u64 = 0xBAD;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Arrival {
    pub(crate) at: Duration,
    pub(crate) call: Call,
}

/// Returns all calls in the order of their arrival, including those before the client starts. Their
/// ids have no gaps.
pub(crate) fn draw(scenario: &Scenario) -> Vec<Arrival> {
    let calls = good_calls(scenario).into_iter().chain(noisy_calls(scenario));
    let mut arrivals: Vec<_> = calls
        .enumerate()
        .map(|(id, (at, kind))| Arrival { at, call: Call { id, kind, is_grpc: scenario.grpc } })
        .collect();

    arrivals.sort_by_key(|arrival| arrival.at);
    arrivals
}

fn good_calls(scenario: &Scenario) -> Vec<(Duration, CallKind)> {
    let mut random = Random::seeded(scenario.seed ^ GOOD_STREAM);
    let end = scenario.end().as_secs_f64();
    let mut calls = Vec::new();
    let mut now = 0.0;

    while now < end {
        let at = seconds(now);
        calls.push((at, random.one_of(&scenario.calls)));
        now += random.exponential() / (scenario.rate * spike_at(scenario, at));
    }
    calls
}

fn spike_at(scenario: &Scenario, at: Duration) -> f64 {
    let factors = scenario.faults_at(at).filter_map(|fault| match fault.kind {
        FaultKind::Spike { factor } => Some(factor),
        _ => None,
    });
    factors.fold(1.0, f64::max)
}

fn noisy_calls(scenario: &Scenario) -> Vec<(Duration, CallKind)> {
    let Some(neighbor) = scenario.neighbor else { return Vec::new() };
    let mut random = Random::seeded(scenario.seed ^ NEIGHBOR_STREAM);
    let mut calls = Vec::new();
    let mut at = neighbor.time.start;

    while at < neighbor.time.end {
        calls.extend(std::iter::repeat_n((at, neighbor.kind), neighbor.burst));
        at += seconds(random.exponential() / neighbor.rate);
    }
    calls
}
