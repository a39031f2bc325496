//! Rates: the constructors and the text form that all algorithms share.

use std::fmt;
use std::time::Duration;

use voussoir_core::duration;

/// The longest period, 10,000 days. That is less than 2^60 nanoseconds, which keeps the algorithms'
/// arithmetic from overflowing.
pub(crate) const MAX_PERIOD: Duration = Duration::from_hours(10_000 * 24);

const NAMED_PERIODS: [(&str, Duration); 4] = [
    ("s", Duration::from_secs(1)),
    ("min", Duration::from_mins(1)),
    ("h", Duration::from_hours(1)),
    ("day", Duration::from_hours(24)),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Rate {
    pub(crate) count: u32,
    /// In nanoseconds, from 1 to [`MAX_PERIOD`].
    pub(crate) period: u64,
}

impl Rate {
    pub(crate) const fn new(count: u32, period: Duration) -> Self {
        let period = match period.as_nanos() {
            0 => 1,
            nanos if nanos > MAX_PERIOD.as_nanos() => MAX_PERIOD.as_nanos(),
            nanos => nanos,
        };
        Self { count, period: period as u64 }
    }
}

/// Writes `100/min` or `5/30s`.
impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let period = Duration::from_nanos(self.period);
        match NAMED_PERIODS.iter().find(|(_, named)| *named == period) {
            Some((name, _)) => write!(f, "{}/{name}", self.count),
            None => write!(f, "{}/{}", self.count, duration::text(period)),
        }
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
                Self::new($count, Duration::from_mins(1))
            }

            #[doc = concat!("Allows ", $what, " per hour.")]
            pub const fn per_hour($count: u32) -> Self {
                Self::new($count, Duration::from_hours(1))
            }

            #[doc = concat!("Allows ", $what, " per 24 hours.")]
            pub const fn per_day($count: u32) -> Self {
                Self::new($count, Duration::from_hours(24))
            }
        }
    };
}

pub(crate) use constructors;
