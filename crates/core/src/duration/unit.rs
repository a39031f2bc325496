use std::time::Duration;

/// The units of a duration, smallest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unit {
    Nanosecond,
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
}

impl Unit {
    pub(super) const LARGEST_FIRST: [Self; 7] = [
        Self::Day,
        Self::Hour,
        Self::Minute,
        Self::Second,
        Self::Millisecond,
        Self::Microsecond,
        Self::Nanosecond,
    ];

    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "ns" | "nanosecond" | "nanoseconds" => Self::Nanosecond,
            // "µs" can be written with the micro sign or with the Greek letter mu, which look
            // alike.
            "us" | "\u{b5}s" | "\u{3bc}s" | "microsecond" | "microseconds" => Self::Microsecond,
            "ms" | "millisecond" | "milliseconds" => Self::Millisecond,
            "s" | "sec" | "secs" | "second" | "seconds" => Self::Second,
            "m" | "min" | "mins" | "minute" | "minutes" => Self::Minute,
            "h" | "hr" | "hrs" | "hour" | "hours" => Self::Hour,
            "d" | "day" | "days" => Self::Day,
            _ => return None,
        })
    }

    pub(super) const fn symbol(self) -> &'static str {
        match self {
            Self::Nanosecond => "ns",
            Self::Microsecond => "us",
            Self::Millisecond => "ms",
            Self::Second => "s",
            Self::Minute => "m",
            Self::Hour => "h",
            Self::Day => "d",
        }
    }

    pub(super) const fn nanos(self) -> u64 {
        match self {
            Self::Nanosecond => 1,
            Self::Microsecond => 1_000,
            Self::Millisecond => 1_000_000,
            Self::Second => 1_000_000_000,
            Self::Minute => 60_000_000_000,
            Self::Hour => 3_600_000_000_000,
            Self::Day => 86_400_000_000_000,
        }
    }

    /// Returns `whole + fraction / 10^18` times this unit as a [`Duration`], or `None` if it does
    /// not fit.
    pub(super) fn times(self, whole: u64, fraction: u64) -> Option<Duration> {
        let unit = u128::from(self.nanos());

        // This cannot overflow. The largest unit, a day, has 86.4e12 ns, so `fraction * unit` is
        // below 10^18 * 86.4e12 < 2^107, and the sum is at most (2^64 + 1) * 86.4e12 < 2^111.
        let nanos =
            u128::from(whole) * unit + u128::from(fraction) * unit / 1_000_000_000_000_000_000;
        (nanos <= Duration::MAX.as_nanos()).then(|| Duration::from_nanos_u128(nanos))
    }
}
