use core::fmt::Display;
use core::time::Duration;

use thiserror::Error;
use voussoir_core::{Nanos, duration};

use crate::{ConfigError, ReplicaSet};

/// Decides when a tombstone, the mark of a deleted key, can be removed.
///
/// If it is removed too early, a replica that was down during the deletion returns with the old value, and
/// **the deleted key comes back**. There are two safe ways:
///
/// * [`check_at`](Self::check_at): all replicas have the tombstone, and no hint with the old value can be
///   left.
/// * [`check_age_at`](Self::check_age_at): the tombstone is older than the grace period. This is safe only if
///   replicas that were down for longer are wiped before they return, and if anti-entropy covers all keys
///   once per grace period.
///
/// If a key is written again after its tombstone was removed, call
/// [`DvvSet::count_from`](crate::DvvSet::count_from) first.
///
/// ```
/// # mod voussoir { pub mod quorum { pub use voussoir_quorum::*; } }
/// use voussoir::quorum::{Nanos, ReplicaSet, TombstoneGc};
///
/// let gc = TombstoneGc::default();
/// let all = ReplicaSet::first(3);
/// let (deleted, now) = (Nanos::ZERO, Nanos::from_secs(4 * 3600));
/// assert!(gc.check_at(now, deleted, ReplicaSet::from([0, 1]), all).is_err()); // replica 2 may have the value
/// assert!(gc.check_at(now, deleted, all, all).is_ok());
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TombstoneGc {
    grace: Duration,
    hint_window: Duration,
}

/// Why a tombstone cannot be removed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TombstoneKept {
    /// Some replicas may still have the value.
    #[error("tombstone missing: only {holders} of {replicas} have it")]
    NotEverywhere {
        /// The replicas that have the tombstone.
        holders: ReplicaSet,
        /// All replicas of the key.
        replicas: ReplicaSet,
    },
    /// A hint or a replica that is down may still have the value.
    #[error("tombstone too young: it can be removed in {}", in_seconds(*remaining))]
    TooYoung {
        /// How long to keep the tombstone.
        remaining: Duration,
    },
}

impl TombstoneGc {
    /// Creates a collector with a grace period for tombstones, and the [window](crate::HintStoreConfig::window)
    /// of the hints.
    ///
    /// # Errors
    ///
    /// Returns an error if the grace period is not longer than the window, because a hint could then bring a
    /// deleted value back.
    pub fn new(grace: Duration, hint_window: Duration) -> Result<Self, ConfigError> {
        if grace <= hint_window {
            let window = duration::text(hint_window);
            let expected = alloc::format!("more than {window}, the window of the hints");
            return Err(ConfigError::new("grace", duration::text(grace), expected));
        }
        Ok(Self { grace, hint_window })
    }

    /// Checks whether a tombstone that `holders` are known to have can be removed. `replicas` are all replicas
    /// of the key, including those that are joining or leaving.
    ///
    /// # Errors
    ///
    /// Returns the reason if the tombstone must be kept.
    pub fn check_at(
        &self,
        now: Nanos,
        deleted: Nanos,
        holders: ReplicaSet,
        replicas: ReplicaSet,
    ) -> Result<(), TombstoneKept> {
        if !replicas.is_subset(holders) {
            return Err(TombstoneKept::NotEverywhere { holders: holders & replicas, replicas });
        }
        check_older(now, deleted, self.hint_window)
    }

    /// Checks whether a tombstone can be removed because of its age alone.
    ///
    /// # Errors
    ///
    /// Returns an error if the tombstone is within the grace period.
    pub fn check_age_at(&self, now: Nanos, deleted: Nanos) -> Result<(), TombstoneKept> {
        check_older(now, deleted, self.grace)
    }
}

impl Default for TombstoneGc {
    /// Uses the defaults of Cassandra: a grace period of 10 days and a window of 3 h for hints.
    fn default() -> Self {
        Self { grace: Duration::from_secs(240 * 3600), hint_window: Duration::from_secs(3 * 3600) }
    }
}

/// Formats a duration in whole seconds, rounded up.
fn in_seconds(duration: Duration) -> impl Display {
    let seconds = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
    duration::text(Duration::from_secs(seconds))
}

fn check_older(now: Nanos, deleted: Nanos, than: Duration) -> Result<(), TombstoneKept> {
    let age = now.saturating_duration_since(deleted);
    if age > than {
        return Ok(());
    }
    Err(TombstoneKept::TooYoung { remaining: than.saturating_sub(age) })
}
