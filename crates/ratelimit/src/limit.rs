mod algorithm;
mod parse;
mod state;

#[cfg(feature = "std")]
pub(crate) use state::LimitState;

use core::fmt;

use thiserror::Error;

use crate::fixed_window::FixedWindow;
use crate::leaky_bucket::LeakyBucket;
use crate::sliding_window_counter::SlidingWindowCounter;
#[cfg(feature = "std")]
use crate::sliding_window_log::SlidingWindowLog;
use crate::token_bucket::TokenBucket;

/// A limit with an algorithm chosen at run time, usually read from a configuration.
///
/// | Text | Meaning |
/// |---|---|
/// | `10/s` | a [`TokenBucket`]: 10 per second, 10 at once |
/// | `100/min burst 20` | 100 per minute, 20 at once |
/// | `5/30s` | 5 per 30 seconds, 5 at once |
/// | `1000/min debt 5000` | 1000 per minute, can be [overdrawn](TokenBucket::debt) |
/// | `leaky 5/s` | a [`LeakyBucket`]: one every 200 ms |
/// | `leaky 5/s burst 10` | 5 per second, 10 at once |
/// | `leaky 5/s queue 50` | one every 200 ms, delays up to 50 requests |
/// | `fixed 100/min` | a [`FixedWindow`]: 100 in each minute of the clock |
/// | `fixed 100/min anchored` | 100 in each minute, counted from a key's first request |
/// | `fixed 100/min burst 300` | 100 more in each minute, up to 300 saved up |
/// | `fixed 1000/day start 23h` | 1000 in each day that begins at 23:00 of the clock |
/// | `sliding 100/min` | a [`SlidingWindowCounter`]: about 100 in any minute |
/// | `log 100/h` | exactly 100 in any hour, see `SlidingWindowLog` |
/// | `unlimited` | allows everything |
/// | `blocked` | denies everything |
///
/// A period is `s`, `min`, `h`, `day`, or a duration such as `500ms` or `1h30m`. `log`
/// needs the feature `std`. With the feature `serde`, a limit is read and written as this text.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use voussoir::ratelimit::{Limit, TokenBucket};
///
/// let limit: Limit = "100/min burst 20".parse()?;
/// assert_eq!(limit, Limit::TokenBucket(TokenBucket::per_minute(100).burst(20)));
/// assert_eq!(limit.to_string(), "100/min burst 20");
///
/// let error = "100/foo".parse::<Limit>().unwrap_err();
/// assert_eq!(
///     error.to_string(),
///     "invalid period `foo` at column 5: expected s, min, h, day, or a duration such as 30s",
/// );
/// # Ok::<(), voussoir_ratelimit::LimitError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Limit {
    /// Allows an average rate with bursts.
    TokenBucket(TokenBucket),
    /// Spaces requests evenly.
    LeakyBucket(LeakyBucket),
    /// Allows a number of requests in each window.
    FixedWindow(FixedWindow),
    /// Allows about a number of requests in any window.
    SlidingWindowCounter(SlidingWindowCounter),
    /// Allows exactly a number of requests in any window.
    #[cfg(feature = "std")]
    SlidingWindowLog(SlidingWindowLog),
    /// Allows everything.
    Unlimited,
    /// Denies everything.
    Blocked,
}

/// The error for a text that is not a valid [`Limit`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{problem} at column {column}: expected {expected}")]
pub struct LimitError {
    pub(crate) problem: alloc::string::String,
    pub(crate) column: usize,
    pub(crate) expected: alloc::string::String,
}

impl LimitError {
    /// Returns the position of the first wrong character, counted from 1.
    pub fn column(&self) -> usize {
        self.column
    }
}

macro_rules! from {
    ($($(#[$cfg:meta])? $algorithm:ident),* $(,)?) => {$(
        $(#[$cfg])?
        impl From<$algorithm> for Limit {
            fn from(algorithm: $algorithm) -> Self {
                Self::$algorithm(algorithm)
            }
        }
    )*};
}

from! {
    TokenBucket,
    LeakyBucket,
    FixedWindow,
    SlidingWindowCounter,
    #[cfg(feature = "std")]
    SlidingWindowLog,
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TokenBucket(bucket) => bucket.fmt(f),
            Self::LeakyBucket(bucket) => bucket.fmt(f),
            Self::FixedWindow(window) => window.fmt(f),
            Self::SlidingWindowCounter(counter) => counter.fmt(f),
            #[cfg(feature = "std")]
            Self::SlidingWindowLog(log) => log.fmt(f),
            Self::Unlimited => f.write_str("unlimited"),
            Self::Blocked => f.write_str("blocked"),
        }
    }
}
