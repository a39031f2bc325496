#![cfg(feature = "std")]

use alloc::borrow::ToOwned;
use alloc::vec;
use core::fmt;
use core::hash::{BuildHasher, Hash};
use core::time::Duration;

use equivalent::Equivalent;
use thiserror::Error;
use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, Nanos};

use crate::algorithm::{LimitAlgorithm, sealed};
use crate::decision::Decision;
use crate::keyed_limiter::KeyedLimiter;
use crate::raw_decision::RawDecision;
use crate::reconfigure::ReconfigureMode;
use crate::shared_state::LockedState;
use crate::snapshot::{LimiterSnapshot, Usage};

/// Limits that differ by key, for example for the plans of your customers.
///
/// Each key starts in tier 0. [`KeyedLimiter::set_tier`] moves it to another tier, and
/// [`Decision::limit_index`] says which tier decided.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use voussoir::ratelimit::{KeyedLimiter, ReconfigureMode, Tiers, TokenBucket};
///
/// let tiers = Tiers::new([TokenBucket::per_minute(10), TokenBucket::per_minute(1_000)]);
/// let limiter = KeyedLimiter::<String>::builder(tiers).build()?;
/// limiter.set_tier("acme", 1, ReconfigureMode::KeepUsed)?;
/// assert_eq!(limiter.check("acme").limit(), 1_000);
/// assert_eq!(limiter.check("anyone").limit(), 10);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// A key outside tier 0 is never evicted, so it counts toward `max_keys` until you move it back or
/// remove it. Each state needs 8 bytes more than with a single limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tiers<A, const N: usize> {
    tiers: [A; N],
}

/// The tier of a key, and its state there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TierState<S> {
    state: S,
    tier: u16,
}

/// The error for a key that could not be moved to a tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TierError {
    /// The tier does not exist.
    #[error("invalid tier {tier}: expected 0 to {}", tiers - 1)]
    Unknown {
        /// The requested tier.
        tier: usize,
        /// The number of tiers.
        tiers: usize,
    },
    /// The key is new, and the limiter has no room for it.
    #[error("limiter full: {max_keys} keys tracked, none can be evicted")]
    Full {
        /// The largest number of keys.
        max_keys: usize,
    },
}

impl<A: LimitAlgorithm, const N: usize> Tiers<A, N> {
    /// Creates tiers with these limits, numbered from 0.
    pub const fn new(tiers: [A; N]) -> Self {
        const { assert!(N > 0, "there must be at least one tier") };
        Self { tiers }
    }

    /// Returns the limits of the tiers.
    pub const fn tiers(&self) -> &[A; N] {
        &self.tiers
    }

    /// Returns the limit of a tier. `set_tier` rejects unknown ones, so the remainder changes
    /// nothing.
    fn tier(&self, tier: u16) -> &A {
        &self.tiers[usize::from(tier) % N]
    }
}

impl<K, A, S, C, const N: usize> KeyedLimiter<K, Tiers<A, N>, S, C>
where
    K: Eq + Hash,
    A: LimitAlgorithm + sealed::Single,
    S: BuildHasher,
    C: ReadClock,
{
    /// Moves `key` to a tier. `mode` says what happens to its available tokens.
    ///
    /// Call this when the tier of a key changes, not before each check: with
    /// [`ReconfigureMode::Reset`], each call makes the whole limit available again.
    ///
    /// # Errors
    ///
    /// Returns [`TierError`] if the tier does not exist, or if there is no room for a new key.
    pub fn set_tier<Q>(&self, key: &Q, tier: usize, mode: ReconfigureMode) -> Result<(), TierError>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let algorithm = self.algorithm();
        let Some(limit) = algorithm.tiers.get(tier) else {
            return Err(TierError::Unknown { tier, tiers: N });
        };
        let set = |now, held: &mut TierState<A::State>| {
            let old = algorithm.tier(held.tier);
            held.state = limit.convert_at(now, old, &held.state, mode);
            held.tier = tier as u16;
        };
        self.try_update(key, set).ok_or(TierError::Full { max_keys: self.max_keys() })
    }
}

impl<A, const N: usize> sealed::Sealed for Tiers<A, N> {}

impl<A: LimitAlgorithm + sealed::Single, const N: usize> LimitAlgorithm for Tiers<A, N> {
    type State = TierState<A::State>;
    type Shared = LockedState<Self::State>;

    fn validate(&self) -> Result<(), ConfigError> {
        if N > usize::from(u16::MAX) {
            return Err(ConfigError::new("tiers", N, "1 to 65535"));
        }
        self.tiers.iter().try_for_each(A::validate)
    }

    #[inline]
    fn decide_at(&self, now: Nanos, held: &mut Self::State, n: u32) -> RawDecision {
        let raw = self.tier(held.tier).decide_at(now, &mut held.state, n);
        RawDecision { limit_index: held.tier, ..raw }
    }

    fn preview_at(&self, now: Nanos, held: &Self::State, n: u32) -> RawDecision {
        let raw = self.tier(held.tier).preview_at(now, &held.state, n);
        RawDecision { limit_index: held.tier, ..raw }
    }

    #[inline]
    fn decision_at(&self, now: Nanos, raw: RawDecision, n: u32) -> Decision {
        self.tier(raw.limit_index).decision_at(now, raw, n).with_limit_index(raw.limit_index)
    }

    fn force_consume_at(&self, now: Nanos, held: &mut Self::State, n: u32) {
        self.tier(held.tier).force_consume_at(now, &mut held.state, n);
    }

    fn refund_at(&self, now: Nanos, held: &mut Self::State, n: u32) {
        self.tier(held.tier).refund_at(now, &mut held.state, n);
    }

    fn is_idle_at(&self, now: Nanos, held: &Self::State) -> bool {
        held.tier == 0 && self.tier(0).is_idle_at(now, &held.state)
    }

    fn exhausted_at(&self, now: Nanos) -> Self::State {
        TierState { state: self.tier(0).exhausted_at(now), tier: 0 }
    }

    fn convert_at(
        &self,
        now: Nanos,
        old: &Self,
        held: &Self::State,
        mode: ReconfigureMode,
    ) -> Self::State {
        let state = self.tier(held.tier).convert_at(now, old.tier(held.tier), &held.state, mode);
        TierState { state, tier: held.tier }
    }

    fn refill_time(&self) -> Duration {
        self.tier(0).refill_time()
    }

    #[cfg(feature = "http")]
    fn quotas(&self) -> alloc::vec::Vec<(u32, Duration)> {
        self.tiers.iter().flat_map(A::quotas).collect()
    }

    /// The usages stand at the index of the tier. Outside tier 0 there is always one, so that the
    /// snapshot keeps the tier.
    fn snapshot_at(&self, now: Nanos, held: &Self::State) -> LimiterSnapshot {
        let mut used = self.tier(held.tier).snapshot_at(now, &held.state);
        if used.is_empty() && held.tier > 0 {
            used = LimiterSnapshot::new(vec![Usage(0, 0)]);
        }
        (0..held.tier).map(|_| LimiterSnapshot::default()).chain([used]).collect()
    }

    fn restore_at(&self, now: Nanos, snapshot: &LimiterSnapshot) -> Self::State {
        let tier = snapshot.limits().saturating_sub(1).min(N - 1);
        let state = self.tiers[tier].restore_at(now, &snapshot.part(tier));
        TierState { state, tier: tier as u16 }
    }

    fn recover_clock_at(&self, now: Nanos, held: &mut Self::State) {
        self.tier(held.tier).recover_clock_at(now, &mut held.state);
    }
}

/// Writes the limits in the order of their tiers, for example `10/min | 1000/min`.
impl<A: fmt::Display, const N: usize> fmt::Display for Tiers<A, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (tier, limit) in self.tiers.iter().enumerate() {
            let bar = if tier == 0 { "" } else { " | " };
            write!(f, "{bar}{limit}")?;
        }
        Ok(())
    }
}
