//! Describes a scenario in words.

use std::fmt;
use std::time::Duration;

use super::{Quota, Scenario};
use crate::model::bulkhead::ServerBulkhead;
use crate::random::Distribution;
use crate::scenario::fault::Fault;
use crate::scenario::membership::ChangeKind;
use crate::time::Period;

/// Writes one line, or with `{:#}` one line for each topic.
impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Err(error) = self.validate() {
            return write!(f, "seed {}: {error}", self.seed);
        }

        let topics = [
            ("servers", self.describe_servers()),
            ("traffic", self.describe_traffic()),
            ("changes", self.describe_changes()),
            ("trouble", self.describe_trouble()),
        ];

        write!(f, "seed {}", self.seed)?;
        for (topic, facts) in topics.iter().filter(|(_, facts)| !facts.is_empty()) {
            let separator = if f.alternate() { "\n" } else { "; " };
            write!(f, "{separator}{topic}: {}", facts.join(", "))?;
        }
        Ok(())
    }
}

impl Scenario {
    fn describe_servers(&self) -> Vec<String> {
        let distribution = match self.distribution {
            Distribution::Uniform => "uniform".to_owned(),
            Distribution::Exponential => "exponential".to_owned(),
            Distribution::LogNormal => "log-normal".to_owned(),
            Distribution::Tail { ratio } => format!("log-normal (p99 = {ratio:.1} x p50)"),
        };
        let queue = match (self.queue, self.retry_after) {
            (None, _) => "unbounded queue".to_owned(),
            (Some(places), false) => format!("queue {places}"),
            (Some(places), true) => format!("queue {places} with Retry-After"),
        };
        let standby = Vec::from_iter(&self.standby);
        let remote = Vec::from_iter(&self.remote);
        let remote_latency = milliseconds(self.remote_latency);
        let warm_up = self.warm_up.as_secs_f64();

        let facts = [
            Some(format!("{} x {} workers", self.servers, self.workers)),
            Some(format!("{} {distribution}", milliseconds(self.service_time))),
            Some(queue),
            self.bulkhead.map(|kind| match kind {
                ServerBulkhead::Unkeyed => "bulkhead".to_owned(),
                ServerBulkhead::ByAccount => "bulkhead by account".to_owned(),
            }),
            self.unequal_speeds.then(|| "unequal speeds".to_owned()),
            self.rate_limit.map(|Quota { published, granted }| {
                format!("rate limit {published}/s that grants {granted}/s")
            }),
            self.finish_canceled.then(|| "finish canceled calls".to_owned()),
            (!self.weights.is_empty()).then(|| format!("weights {:?}", self.weights)),
            (!standby.is_empty()).then(|| format!("standby {standby:?}")),
            (!remote.is_empty()).then(|| format!("remote {remote:?} +{remote_latency}")),
            (warm_up > 0.0).then(|| format!("warm-up {warm_up:.1} s")),
        ];
        facts.into_iter().flatten().collect()
    }

    fn describe_traffic(&self) -> Vec<String> {
        let kinds: Vec<_> = self.calls.iter().map(ToString::to_string).collect();
        let protocol = if self.grpc { " as gRPC" } else { "" };
        let client_start = self.client_start.as_secs_f64();

        let facts = [
            Some(format!("{:.1}/s {}{protocol}", self.rate, kinds.join("+"))),
            Some(format!("utilization {:.0}%", 100.0 * self.utilization(self.local_weight()))),
            Some(format!("timeout {} s", self.timeout.as_secs_f64())),
            self.patience.map(|patience| format!("patience {}", milliseconds(patience))),
            self.deadline.map(|deadline| match deadline {
                Duration::MAX => "no deadline".to_owned(),
                _ => format!("deadline {} s", deadline.as_secs_f64()),
            }),
            (self.processes > 1).then(|| format!("{} processes", self.processes)),
            self.worker_pool.map(|workers| format!("worker pool of {workers}")),
            self.cache.then(|| "with a cache".to_owned()),
            (client_start > 0.0).then(|| format!("client starts at {client_start:.1} s")),
        ];
        facts.into_iter().flatten().collect()
    }

    fn describe_changes(&self) -> Vec<String> {
        let changes = self.changes.iter().map(|change| {
            let action = match change.kind {
                ChangeKind::Join => "joins".to_owned(),
                ChangeKind::Leave => "leaves".to_owned(),
                ChangeKind::Weight(weight) => format!("gets weight {weight}"),
            };
            format!("#{} {action} at {:.1} s", change.server, change.at.as_secs_f64())
        });
        let announcements = self
            .announce_every
            .map(|interval| format!("announced every {:.1} s", interval.as_secs_f64()));
        changes.chain(announcements).collect()
    }

    fn describe_trouble(&self) -> Vec<String> {
        let faults = self.faults.chunk_by(is_repetition).map(describe_repeated);
        let neighbor = self.neighbor.map(|neighbor| {
            let time = period(neighbor.time);
            let calls = format!("{} x {:.2}/s", neighbor.burst, neighbor.rate);
            let cost = self.heavy_neighbor().map_or_default(|it| format!(", cost {:.1}", it.cost));
            format!("noisy neighbor ({}, {calls}{cost}) {time}", neighbor.kind)
        });
        faults.chain(neighbor).collect()
    }
}

fn is_repetition(fault: &Fault, next: &Fault) -> bool {
    let count = |fault: &Fault| fault.servers.as_ref().map(ExactSizeIterator::len);
    fault.kind == next.kind && count(fault) == count(next) && fault.time.end <= next.time.start
}

fn describe_repeated(faults: &[Fault]) -> String {
    let [first, rest @ ..] = faults else { return String::new() };
    let time = period(rest.iter().fold(first.time, |time, fault| time.cover(fault.time)));

    let servers = match &first.servers {
        _ if rest.iter().any(|fault| fault.servers != first.servers) => "rolling".to_owned(),
        None => "on all".to_owned(),
        Some(servers) if servers.len() == 1 => format!("on #{}", servers.start),
        Some(servers) => format!("on #{} to #{}", servers.start, servers.end - 1),
    };
    let repetitions = match rest {
        [] => String::new(),
        _ => format!(" ({} times {:.1} s)", faults.len(), first.time.length().as_secs_f64()),
    };

    format!("{} {servers} {time}{repetitions}", first.kind)
}

fn period(period: Period) -> String {
    format!("from {:.1} to {:.1} s", period.start.as_secs_f64(), period.end.as_secs_f64())
}

fn milliseconds(time: Duration) -> String {
    format!("{:.0} ms", 1e3 * time.as_secs_f64())
}
