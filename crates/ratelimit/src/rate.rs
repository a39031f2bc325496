//! Rates: the constructors, checks, and text form that all algorithms share.

use core::fmt;
use core::time::Duration;

use voussoir_core::{ConfigError, duration};

const MAX_PERIOD: Duration = Duration::from_secs(24 * 10_000 * 3600);

/// Periods that have a name in the text form.
pub(crate) const NAMED_PERIODS: [(&str, Duration); 4] = [
    ("s", Duration::from_secs(1)),
    ("min", Duration::from_secs(60)),
    ("h", Duration::from_secs(3600)),
    ("day", Duration::from_secs(24 * 3600)),
];

pub(crate) const fn allows_period(period: Duration) -> bool {
    !period.is_zero() && period.as_nanos() <= MAX_PERIOD.as_nanos()
}

pub(crate) fn validate_period(period: Duration) -> Result<(), ConfigError> {
    if allows_period(period) {
        return Ok(());
    }
    Err(ConfigError::new("period", duration::text(period), "1ns to 10000d"))
}

/// Returns the error for an `option` of 0.
pub(crate) fn zero(option: &'static str) -> ConfigError {
    ConfigError::new(option, 0, "1 or more; to deny all requests, use `blocked`")
}

/// Writes `100/min` or `5/30s`.
pub(crate) fn write_rate(f: &mut fmt::Formatter<'_>, count: u32, period: Duration) -> fmt::Result {
    match NAMED_PERIODS.iter().find(|(_, named)| *named == period) {
        Some((name, _)) => write!(f, "{count}/{name}"),
        None => write!(f, "{count}/{}", duration::text(period)),
    }
}

/// Defines `per_second` to `per_day`, so that a rate reads the same in every algorithm.
macro_rules! constructors {
    ($algorithm:ident, $count:ident, $what:literal) => {
        impl $algorithm {
            #[doc = concat!("Allows ", $what, " per second.")]
            pub const fn per_second($count: u32) -> Self {
                Self::new($count, Duration::from_secs(1))
            }

            #[doc = concat!("Allows ", $what, " per minute.")]
            pub const fn per_minute($count: u32) -> Self {
                Self::new($count, Duration::from_secs(60))
            }

            #[doc = concat!("Allows ", $what, " per hour.")]
            pub const fn per_hour($count: u32) -> Self {
                Self::new($count, Duration::from_secs(3600))
            }

            #[doc = concat!("Allows ", $what, " per 24 hours.")]
            pub const fn per_day($count: u32) -> Self {
                Self::new($count, Duration::from_secs(24 * 3600))
            }
        }
    };
}

pub(crate) use constructors;
