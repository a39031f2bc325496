//! The valid values of the options. They keep all arithmetic in range, and bound the memory of a
//! run.

use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;

use voussoir_core::ConfigError;

use crate::model::call::CallKind;
use crate::random::Distribution;
use crate::scenario::fault::FaultKind;
use crate::time::TICK;

const TEN_MINUTES: Duration = Duration::from_mins(10);

pub(crate) const SERVERS: RangeInclusive<usize> = 1..=1_000;
pub(crate) const PROCESSES: RangeInclusive<u32> = 1..=1_000;
pub(crate) const WORKERS: RangeInclusive<usize> = 1..=100_000;
pub(crate) const QUEUE: RangeInclusive<usize> = 0..=1_000_000;
pub(crate) const WEIGHT: RangeInclusive<u32> = 1..=1_000;
pub(crate) const RATE: RangeInclusive<f64> = 0.001..=100_000.0;
pub(crate) const UTILIZATION: RangeInclusive<f64> = 0.01..=1.0;
pub(crate) const FACTOR: RangeInclusive<f64> = 1.0..=1_000.0;
pub(crate) const SHARE: RangeInclusive<f64> = 0.001..=1.0;
/// The minimum is 50 ms, because a generated service time can be a fiftieth of such a short
/// timeout, and must not be below the timer's resolution of 1 ms.
pub(crate) const TIMEOUT: RangeInclusive<Duration> = Duration::from_millis(50)..=TEN_MINUTES;
pub(crate) const SHORT_TIME: RangeInclusive<Duration> = TICK..=TEN_MINUTES;
pub(crate) const TIME: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_hours(24);

/// The limit on a run's expected number of calls, and separately on its server announcements.
pub(crate) const EVENTS: usize = 1_000_000;

pub(crate) fn within<T: Debug + PartialOrd + Copy>(
    option: &'static str,
    value: T,
    valid: RangeInclusive<T>,
) -> Result<(), ConfigError> {
    part_within(option, "", value, valid)
}

/// Like [`within`], for an option with several numbers. `label` says which of them is meant.
pub(crate) fn part_within<T: Debug + PartialOrd + Copy>(
    option: &'static str,
    label: &str,
    value: T,
    valid: RangeInclusive<T>,
) -> Result<(), ConfigError> {
    if valid.contains(&value) {
        return Ok(());
    }

    let given = format!("{label} {value:?}");
    let expected = format!("{:?} to {:?}", valid.start(), valid.end());
    Err(ConfigError::new(option, given.trim_start(), expected))
}

pub(crate) fn check_mix(mix: &[CallKind]) -> Result<(), ConfigError> {
    if !mix.is_empty() && mix.iter().all(|kind| kind.is_good()) {
        return Ok(());
    }
    let expected = "one or more of Get, Post, Upload, Stream, and Bidi";
    Err(ConfigError::new("calls", format_args!("{mix:?}"), expected))
}

pub(crate) fn check_fault_kind(kind: FaultKind) -> Result<(), ConfigError> {
    match kind {
        FaultKind::Slow { factor } | FaultKind::Spike { factor } => {
            part_within("fault", "factor", factor, FACTOR)
        }
        FaultKind::Status { code: 429 | 500..=599, share, .. }
        | FaultKind::PartialHang { share }
        | FaultKind::SharedLimit { share } => part_within("fault", "share", share, SHARE),
        FaultKind::Status { code, .. } => {
            Err(ConfigError::new("fault", code, "the status 429, or 500 to 599"))
        }
        _ => Ok(()),
    }
}

pub(crate) fn check_distribution(distribution: Distribution) -> Result<(), ConfigError> {
    match distribution {
        Distribution::Tail { ratio } => part_within("latency", "p99 / p50", ratio, FACTOR),
        _ => Ok(()),
    }
}
