use core::time::Duration;

use voussoir_core::Random;

use super::{Backoff, Curve, DOUBLING, Jitter, MILLION, THOUSAND};

/// The endless delays of a [`Backoff`].
///
/// Each delay takes constant time, and does not allocate.
#[derive(Debug)]
pub(crate) struct Delays {
    backoff: Backoff,
    /// The next delay of the curve, or the last one that a decorrelated curve drew.
    current: u64,
    /// The last delay of a Fibonacci curve, or the number of steps that were taken.
    previous: u64,
    random: Random,
}

impl Backoff {
    /// Returns an endless iterator of delays, which draws jitter from `random`.
    #[inline]
    pub fn delays(&self, random: Random) -> impl Iterator<Item = Duration> + use<> {
        Delays::new(self, random)
    }
}

impl Delays {
    #[inline]
    pub(crate) fn new(backoff: &Backoff, random: Random) -> Self {
        Self { backoff: backoff.clone(), current: backoff.base, previous: 0, random }
    }

    /// Returns the next delay of the curve, without jitter and cap.
    #[inline]
    fn advance(&mut self) -> u64 {
        let (current, base) = (self.current, self.backoff.base);
        match &self.backoff.curve {
            Curve::Fixed => {}
            Curve::Linear => self.current = current.saturating_add(base),
            Curve::Exponential(DOUBLING) => self.current = current.saturating_mul(2),
            Curve::Exponential(millionths) => self.current = times(current, *millionths),
            Curve::Fibonacci => {
                self.current = current.saturating_add(self.previous);
                self.previous = current;
            }
            Curve::Decorrelated => {
                let drawn = between(&mut self.random, base, current.saturating_mul(3));
                self.current = drawn.min(self.backoff.cap);
                return self.current;
            }
            Curve::Steps(steps) => {
                if let Some(&next) = steps.get(self.previous as usize + 1) {
                    self.previous += 1;
                    self.current = next;
                }
            }
        }
        current
    }
}

impl Iterator for Delays {
    type Item = Duration;

    #[inline]
    fn next(&mut self) -> Option<Duration> {
        let (cap, jitter) = (self.backoff.cap, self.backoff.jitter);
        let delay = self.advance().min(cap);
        let random = &mut self.random;
        let drawn = match jitter {
            Jitter::None => delay,
            Jitter::Full => between(random, 0, delay),
            Jitter::Equal => between(random, delay - delay / 2, delay),
            Jitter::Around(share) => {
                let part = part(delay, share);
                between(random, delay - part, delay.saturating_add(part))
            }
        };
        Some(Duration::from_nanos(drawn.min(cap)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (usize::MAX, None)
    }
}

/// Returns a number in `low..=high`, or `low` if that is the greater one.
#[inline]
fn between(random: &mut Random, low: u64, high: u64) -> u64 {
    let width = high.saturating_sub(low).saturating_add(1);
    low.saturating_add(random.below_u64(width))
}

/// Returns this many millionths of `nanos`, and saturates.
#[inline]
fn times(nanos: u64, millionths: u32) -> u64 {
    let exact = u128::from(nanos) * u128::from(millionths) / u128::from(MILLION);
    u64::try_from(exact).unwrap_or(u64::MAX)
}

/// Returns this many thousandths of `nanos`.
#[inline]
fn part(nanos: u64, thousandths: u16) -> u64 {
    let (thousand, share) = (u64::from(THOUSAND), u64::from(thousandths));
    nanos / thousand * share + nanos % thousand * share / thousand
}
