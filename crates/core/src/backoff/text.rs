use std::fmt;
use std::str::FromStr;

#[cfg(feature = "serde")]
use serde_core as serde;

use super::{Backoff, Curve, DEFAULT_FACTOR};
use crate::{ConfigError, duration};

impl FromStr for Backoff {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let expected = |at: usize, what: &str| {
            ConfigError::new("backoff", format!("{text:?} at word {}", at + 1), what.to_owned())
        };
        let delay = |at: usize| {
            let delay = words.get(at).and_then(|word| duration::parse(word).ok());
            delay.ok_or_else(|| expected(at, "a duration in one word, such as 100ms"))
        };

        let factor = |at: usize| {
            let factor = words.get(at).and_then(|word| word.parse::<f64>().ok());
            factor
                .filter(|factor| *factor >= 1.0)
                .ok_or_else(|| expected(at, "a number of 1 or more"))
        };

        let (mut backoff, mut at) = match words.first().copied() {
            Some("fixed") => (Self::fixed(delay(1)?), 2),
            Some("exponential") => (Self::exponential(delay(1)?), 2),
            Some("steps") => {
                let mut steps = vec![delay(1)?];
                steps.extend((2..).map_while(|at| delay(at).ok()));
                let end = 1 + steps.len();
                (Self::steps(steps)?, end)
            }
            _ => {
                let kinds = "fixed, exponential, steps, or a duration such as 100ms";
                (Self::fixed(delay(0).map_err(|_| expected(0, kinds))?), 1)
            }
        };

        let has_factor = matches!(backoff.curve, Curve::Exponential { .. });
        while let Some(&word) = words.get(at) {
            (backoff, at) = match word {
                "cap" => (backoff.cap(delay(at + 1)?), at + 2),
                "jitter" => (backoff.jitter(), at + 1),
                "factor" if has_factor => (backoff.factor(factor(at + 1)?), at + 2),
                _ if has_factor => return Err(expected(at, "factor, cap, or jitter")),
                _ => return Err(expected(at, "cap or jitter")),
            };
        }
        Ok(backoff)
    }
}

/// Formats the backoff in the syntax that [`FromStr`] parses.
impl fmt::Display for Backoff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.curve {
            Curve::Fixed(delay) => write!(f, "fixed {}", duration::text(*delay))?,
            Curve::Exponential { first, factor } => {
                write!(f, "exponential {}", duration::text(*first))?;
                if *factor != DEFAULT_FACTOR {
                    write!(f, " factor {}", f64::from_bits(*factor))?;
                }
            }
            Curve::Steps(steps) => {
                f.write_str("steps")?;
                steps.iter().try_for_each(|step| write!(f, " {}", duration::text(*step)))?;
            }
        }

        if let Some(cap) = self.cap {
            write!(f, " cap {}", duration::text(cap))?;
        }
        f.write_str(if self.jitter { " jitter" } else { "" })
    }
}

#[cfg(feature = "serde")]
crate::serde_as_text!(Backoff);
