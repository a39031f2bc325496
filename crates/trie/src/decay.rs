use std::time::Duration;

use voussoir_core::{ConfigError, Nanos};

/// Weights for scores that fade over time, without ever updating them.
///
/// The score of a string is the sum of the amounts of its events, each halved for every half-life
/// since the event. All scores fade at the same rate, so their order changes only with new events.
/// The weight of a string is the logarithm of its score at a fixed time, as an integer with the
/// same order (Cormode, Shkapenyuk, Srivastava and Xu, "Forward decay", 2009).
///
/// ```
/// # mod voussoir { pub use voussoir_trie as trie; }
/// use std::time::Duration;
/// use voussoir::trie::{Decay, Index, Nanos, Suggester};
///
/// let decay = Decay::half_life(Duration::from_secs(3600))?;
/// let hour = |hours: u64| Nanos::from_secs(3600 * hours);
/// let suggest = Suggester::new(Index::build([("old hit", decay.weight(hour(0), 100.0))])?);
/// for now in [hour(5), hour(6), hour(7)] {
///     suggest.update("old news", |weight| Some(decay.add(now, weight, 10.0)))?;
/// }
///
/// let reader = suggest.reader();
/// let best = reader.complete("old").next().unwrap();
/// assert_eq!(best.key(), "old news");
/// assert!((decay.score(hour(7), best.weight()) - 17.5).abs() < 1e-9);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Weights with the same half-life are comparable wherever they were computed: the arithmetic is
/// `libm`'s and the same on every platform. After 10,000 half-lives, scores whose ratio is closer
/// to 1 than 10^-9 may compare as equal or in the wrong order. No time overflows.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Decay {
    half_life: f64,
}

impl Decay {
    /// Creates a decay that halves scores in this time.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the time is zero.
    pub fn half_life(half_life: Duration) -> Result<Self, ConfigError> {
        if half_life.is_zero() {
            return Err(ConfigError::new("half_life", "0s", "more than 0s"));
        }
        Ok(Self { half_life: half_life.as_secs_f64() })
    }

    /// Returns the weight of a string with one event of `amount` at `now`.
    ///
    /// The weight is 0, the lowest, unless `amount` is greater than 0. An infinite amount counts as
    /// the greatest finite one.
    pub fn weight(self, now: Nanos, amount: f64) -> u64 {
        if amount > 0.0 {
            to_weight(self.exponent(now) + libm::log2(amount.min(f64::MAX)))
        } else {
            0
        }
    }

    /// Returns the weight of a string after another event of `amount` at `now`.
    ///
    /// Events may come in any order of time. A weight that was not computed by a `Decay` counts as
    /// almost nothing or as more than any score.
    pub fn add(self, now: Nanos, weight: Option<u64>, amount: f64) -> u64 {
        let event = self.weight(now, amount);
        let Some(weight) = weight.filter(|&weight| weight > 0) else { return event };
        if event == 0 {
            return weight;
        }
        let (most, least) = (from_weight(weight.max(event)), from_weight(weight.min(event)));
        // log2(2^most + 2^least), without computing 2^most.
        let sum = libm::log1p(libm::exp2(least - most)) * std::f64::consts::LOG2_E;
        to_weight(most + sum)
    }

    /// Returns the score at `now` of a string with this weight, or infinity if no `f64` can hold
    /// it.
    pub fn score(self, now: Nanos, weight: u64) -> f64 {
        if weight == 0 { 0.0 } else { libm::exp2(from_weight(weight) - self.exponent(now)) }
    }

    fn exponent(self, now: Nanos) -> f64 {
        now.as_nanos() as f64 * 1e-9 / self.half_life
    }
}

/// Returns an integer greater than 0 that sorts like the number.
fn to_weight(exponent: f64) -> u64 {
    let bits = exponent.to_bits();
    let sorted = if bits >> 63 == 1 { !bits } else { bits | 1 << 63 };
    sorted.max(1)
}

/// Inverts [`to_weight`]. The result is always finite, so no sum of scores is `NaN`.
fn from_weight(weight: u64) -> f64 {
    let exponent = f64::from_bits(if weight >> 63 == 1 { weight & !(1 << 63) } else { !weight });
    if exponent.is_finite() {
        exponent
    } else if weight >> 63 == 1 {
        f64::MAX
    } else {
        f64::MIN
    }
}
