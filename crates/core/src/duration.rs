//! Human-readable durations: `"250ms"`, `"1.5s"`, `"1m30s"`, `"1 day"`.
//!
//! voussoir uses this format everywhere. With the `serde` feature, you can use it for your own
//! fields, too: `#[serde(with = "voussoir::duration")]`.
//!
//! ```
//! use std::time::Duration;
//! # mod voussoir { pub use voussoir_core::duration; }
//! use voussoir::duration;
//!
//! assert_eq!(duration::parse("1m30s")?, Duration::from_secs(90));
//! assert_eq!(duration::parse("1.5 s")?, Duration::from_millis(1500));
//! assert_eq!(duration::text(Duration::from_secs(90)).to_string(), "1m30s");
//!
//! let error = duration::parse("10 parsecs").unwrap_err();
//! assert_eq!(
//!     error.to_string(),
//!     "invalid duration `10 parsecs` at column 4: expected a unit: ns, us, ms, s, m or min, h, d, or their names",
//! );
//! # Ok::<(), voussoir_core::ConfigError>(())
//! ```

#[cfg(feature = "serde")]
mod serde;
mod unit;

use std::fmt;
use std::time::Duration;

#[cfg(feature = "serde")]
pub use serde::{deserialize, optional, positive, serialize};
use unit::Unit;

use crate::ConfigError;

const NUMBER: &str = "digits, as in 30s or 1.5s";
const UNIT: &str = "a unit: ns, us, ms, s, m or min, h, d, or their names";
const UNIT_ORDER: &str = "each unit once and larger units first, as in 1h30m";
const MAX_LENGTH: &str = "less than 2^64 seconds";

/// Parses a duration made of one or more numbers, each followed by its unit, with larger units
/// first.
///
/// The units are `ns`, `us` (or `µs`), `ms`, `s`, `m` (or `min`), `h`, and `d` (24 hours), or their
/// English names. Fractions are rounded down to whole nanoseconds.
///
/// ```
/// # mod voussoir { pub use voussoir_core::duration; }
/// use voussoir::duration;
///
/// assert_eq!(duration::parse("1.5 hours")?, duration::parse("1h30m")?);
/// assert!(duration::parse("30m1h").is_err());
/// assert!(duration::parse("30").is_err()); // seconds or milliseconds?
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
///
/// Returns an error that describes the problem and gives its column, counted in characters from 1.
pub fn parse(text: &str) -> Result<Duration, ConfigError> {
    let mut reader = Reader { text, at: 0 };
    let mut total = Duration::ZERO;
    let mut last: Option<Unit> = None;
    reader.skip_blanks();

    loop {
        let start = reader.at;
        let (whole, fraction) = reader.number()?;
        reader.skip_blanks();

        let unit_at = reader.at;
        let unit = reader.unit()?;
        if last.is_some_and(|last| last <= unit) {
            return Err(reader.error_at(unit_at, UNIT_ORDER));
        }
        last = Some(unit);

        total = unit
            .times(whole, fraction)
            .and_then(|part| total.checked_add(part))
            .ok_or_else(|| reader.error_at(start, MAX_LENGTH))?;

        reader.skip_blanks();
        if reader.at == text.len() {
            return Ok(total);
        }
    }
}

/// Formats `duration` so that [`parse`] can read it back exactly, for example as `1h30m`,
/// `1s500ms`, or `0s`.
pub fn text(duration: Duration) -> impl fmt::Display {
    fmt::from_fn(move |f| {
        if duration.is_zero() {
            return f.write_str("0s");
        }

        let mut rest = duration.as_nanos();
        for unit in Unit::LARGEST_FIRST {
            let count = rest / u128::from(unit.nanos());
            rest %= u128::from(unit.nanos());
            if count > 0 {
                write!(f, "{count}{}", unit.symbol())?;
            }
        }
        Ok(())
    })
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Reader<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let len = rest.find(|c| !wanted(c)).unwrap_or(rest.len());
        self.at += len;
        &rest[..len]
    }

    fn skip_blanks(&mut self) {
        self.take_while(char::is_whitespace);
    }

    fn digits(&mut self) -> Result<&'a str, ConfigError> {
        let digits = self.take_while(|c| c.is_ascii_digit());
        if digits.is_empty() { Err(self.error_at(self.at, NUMBER)) } else { Ok(digits) }
    }

    /// Reads a decimal number and returns its whole part and its fraction in units of 10^-18.
    fn number(&mut self) -> Result<(u64, u64), ConfigError> {
        let start = self.at;
        let whole = self.digits()?.parse().map_err(|_| self.error_at(start, MAX_LENGTH))?;
        if !self.rest().starts_with('.') {
            return Ok((whole, 0));
        }

        self.at += 1;
        let digits = self.digits()?.bytes().chain(std::iter::repeat(b'0')).take(18);
        Ok((whole, digits.fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'))))
    }

    fn unit(&mut self) -> Result<Unit, ConfigError> {
        let start = self.at;
        Unit::named(self.take_while(char::is_alphabetic)).ok_or_else(|| self.error_at(start, UNIT))
    }

    fn error_at(&self, byte: usize, expected: &'static str) -> ConfigError {
        let column = self.text[..byte].chars().count() + 1;
        ConfigError::new("duration", format!("`{}` at column {column}", self.text), expected)
    }
}
