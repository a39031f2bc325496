//! Checks a scenario before it is played. Later code relies on these checks.

use std::time::Duration;

use voussoir_core::ConfigError;

use super::Scenario;
use crate::scenario::fault::{Fault, FaultKind};
use crate::scenario::limits::{self, part_within, within};
use crate::scenario::membership::ChangeKind;
use crate::scenario::neighbor::Neighbor;
use crate::time::{Period, TICK};

impl Scenario {
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        self.validate_servers()?;
        self.validate_changes()?;

        within("rate", self.rate, limits::RATE)?;
        within("processes", self.processes, limits::PROCESSES)?;
        within("worker_pool", self.worker_pool.unwrap_or(1), limits::WORKERS)?;
        limits::check_mix(&self.calls)?;
        within("timeout", self.timeout, limits::TIMEOUT)?;
        within("patience", self.patience.unwrap_or(self.timeout), limits::SHORT_TIME)?;
        if let Some(deadline) = self.deadline.filter(|&deadline| deadline != Duration::MAX) {
            within("deadline", deadline, TICK..=*limits::TIME.end())?;
        }
        within("observe_for", self.observe_for, Duration::from_secs(1)..=*limits::TIME.end())?;

        self.faults.iter().try_for_each(|fault| self.validate_fault(fault))?;
        self.neighbor.map_or(Ok(()), validate_neighbor)?;
        self.trouble.map_or(Ok(()), |trouble| validate_period("trouble", trouble))?;

        // `trouble` and `end` add up the times that were checked above, so calling them any earlier
        // could overflow.
        let latest_start = self.trouble().end;
        if self.client_start > latest_start {
            let given = format!("{:?}", self.client_start);
            let expected = format!("at most {latest_start:?}, when the trouble ends");
            return Err(ConfigError::new("client_start", given, expected));
        }
        if let Some(last) = self.changes.last() {
            within(option_of(last.kind), last.at, Duration::ZERO..=self.end())?;
        }

        self.validate_size()
    }

    fn validate_servers(&self) -> Result<(), ConfigError> {
        within("servers", self.servers, limits::SERVERS)?;
        within("servers", self.all_servers(), limits::SERVERS)?;
        within("workers", self.workers, limits::WORKERS)?;
        within("queue", self.queue.unwrap_or(0), limits::QUEUE)?;
        limits::check_distribution(self.distribution)?;
        within("service_time", self.service_time, limits::SHORT_TIME)?;
        within("warm_up", self.warm_up, limits::TIME)?;
        within("remote_latency", self.remote_latency, limits::TIME)?;
        if let Some(quota) = self.rate_limit {
            part_within("rate_limit", "published", quota.published, 1..=u32::MAX)?;
            part_within("rate_limit", "granted", quota.granted, 1..=u32::MAX)?;
        }

        if self.weights.len() > self.all_servers() {
            let given = format!("{:?}", self.weights);
            return Err(ConfigError::new("weights", given, "at most one weight for each server"));
        }
        self.weights.iter().try_for_each(|&weight| within("weights", weight, limits::WEIGHT))?;

        let last_id = self.all_servers() - 1;
        self.remote.iter().try_for_each(|&id| within("remote", id, 0..=last_id))?;
        if (0..self.servers).all(|id| self.remote.contains(&id)) {
            let expected = "at least one local server at the start";
            return Err(ConfigError::new("remote", format!("{:?}", self.remote), expected));
        }

        self.standby.iter().try_for_each(|&id| within("standby", id, 0..=last_id))?;
        if self.local_weight() == 0.0 {
            let expected = "at least one local primary server at the start";
            return Err(ConfigError::new("standby", format!("{:?}", self.standby), expected));
        }

        Ok(())
    }

    fn validate_changes(&self) -> Result<(), ConfigError> {
        let mut members = self.first_members();
        let mut next_id = self.servers;
        let mut earliest = Duration::ZERO;

        for change in &self.changes {
            let option = option_of(change.kind);
            within(option, change.at, earliest..=*limits::TIME.end())?;
            earliest = change.at;

            let invalid = |expected: String| Err(ConfigError::new(option, change.server, expected));
            let is_member = members.iter().any(|member| member.id == change.server);
            match change.kind {
                ChangeKind::Join if change.server == next_id => next_id += 1,
                ChangeKind::Join => return invalid(format!("the next unused id, {next_id}")),
                _ if !is_member => return invalid("a server that is a member at that time".into()),
                ChangeKind::Leave if members.len() == 1 => {
                    return invalid("that at least one server stays".into());
                }
                ChangeKind::Leave => {}
                ChangeKind::Weight(weight) => within(option, weight, limits::WEIGHT)?,
            }
            self.apply(change, &mut members);
        }

        Ok(())
    }

    fn validate_fault(&self, fault: &Fault) -> Result<(), ConfigError> {
        limits::check_fault_kind(fault.kind)?;
        validate_period("fault", fault.time)?;
        if fault.time.length().is_zero() && fault.kind != FaultKind::Reset {
            return Err(invalid_period("fault", fault.time, "a time that is not empty"));
        }

        let Some(servers) = &fault.servers else { return Ok(()) };
        let expected = if fault.kind.is_global() {
            "all servers, for a spike or a shared limit".to_owned()
        } else if servers.is_empty() || servers.end > self.all_servers() {
            format!("one or more of the servers 0..{}", self.all_servers())
        } else {
            return Ok(());
        };
        Err(ConfigError::new("fault", format_args!("on {servers:?}"), expected))
    }

    fn validate_size(&self) -> Result<(), ConfigError> {
        let length = self.end().as_secs_f64();
        let most = limits::EVENTS as f64;

        let extra_seconds = self.faults.iter().map(|fault| match fault.kind {
            FaultKind::Spike { factor } => (factor - 1.0) * fault.time.length().as_secs_f64(),
            _ => 0.0,
        });
        let good = self.rate * (length + extra_seconds.sum::<f64>());
        let noisy = self.neighbor.map_or(0.0, |neighbor| {
            neighbor.burst as f64 * (1.0 + neighbor.rate * neighbor.time.length().as_secs_f64())
        });

        if good + noisy > most {
            let expected = format!(
                "at most {most} calls in a scenario, but this one has {:.0} in {length:.0} s",
                good + noisy
            );
            return Err(if good >= noisy {
                ConfigError::new("rate", self.rate, expected)
            } else {
                ConfigError::new("neighbor", format_args!("with {noisy:.0} calls"), expected)
            });
        }

        let Some(interval) = self.announce_every else { return Ok(()) };
        let shortest = self.end().mul_f64(self.all_servers() as f64 / most).max(TICK);
        within("announce_every", interval, shortest..=*limits::TIME.end())
    }
}

fn validate_neighbor(neighbor: Neighbor) -> Result<(), ConfigError> {
    if neighbor.kind.is_good() {
        let expected = "ErrorPage, SlowPage, Impatient, StalledUpload, Heavy, or LimitedResource";
        return Err(ConfigError::new("neighbor", format_args!("{:?}", neighbor.kind), expected));
    }
    part_within("neighbor", "burst", neighbor.burst, 1..=limits::EVENTS)?;
    part_within("neighbor", "rate", neighbor.rate, limits::RATE)?;
    part_within("neighbor", "cost", neighbor.cost, limits::FACTOR)?;

    validate_period("neighbor", neighbor.time)?;
    if neighbor.time.length().is_zero() {
        return Err(invalid_period("neighbor", neighbor.time, "a time that is not empty"));
    }
    Ok(())
}

fn validate_period(option: &'static str, period: Period) -> Result<(), ConfigError> {
    if period.start > period.end {
        return Err(invalid_period(option, period, "a start before the end"));
    }
    within(option, period.end, limits::TIME)
}

fn invalid_period(option: &'static str, period: Period, expected: &'static str) -> ConfigError {
    ConfigError::new(option, format_args!("{:?}", period.start..period.end), expected)
}

fn option_of(kind: ChangeKind) -> &'static str {
    match kind {
        ChangeKind::Join => "join",
        ChangeKind::Leave => "leave",
        ChangeKind::Weight(_) => "reweight",
    }
}
