use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use thiserror::Error;
use voussoir_core::{Nanos, duration};

use crate::ConfigError;

/// Decides when a tombstone, the mark of a deleted key, can be removed.
///
/// If it is removed too early, a replica that was down during the deletion returns with the old value, and
/// **the deleted key comes back**. So a replica keeps a tombstone until both of these hold:
///
/// * It is older than the grace period, so that no hint or message with the old value is left.
/// * Anti-entropy has copied it to every other replica. Report each complete repair with
///   [`on_repaired`](Self::on_repaired).
///
/// While a replica is down or cut off, the others keep their tombstones, however long that takes. The collector
/// need not be stored: after a restart, it waits for the next repairs.
///
/// If a key is written again after its tombstone was removed, call
/// [`DvvSet::count_from`](crate::DvvSet::count_from) first.
///
/// ```
/// # mod voussoir { pub mod quorum { pub use voussoir_quorum::*; } }
/// use voussoir::quorum::{Nanos, TombstoneGc};
///
/// let day = |days: u64| Nanos::from_secs(days * 24 * 3600);
/// let mut gc = TombstoneGc::default(); // on node "a", which stores a tombstone on day 1
/// gc.on_repaired("b", day(2));
/// assert!(gc.check(day(30), day(1), &["b", "c"]).is_err()); // "c" may have the value
/// gc.on_repaired("c", day(30));
/// assert!(gc.check(day(31), day(1), &["b", "c"]).is_ok());
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TombstoneGc<N> {
    grace: Duration,
    /// For each node, when its last complete repair began.
    repaired: BTreeMap<N, Nanos>,
}

/// Why a tombstone cannot be removed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TombstoneKept<N> {
    /// A replica may still have the value.
    #[error("tombstone not copied: no repair of {node} since it was stored")]
    NotRepaired {
        /// The replica.
        node: N,
    },
    /// A hint or a message may still have the value.
    #[error("tombstone too young: it can be removed in {}", in_seconds(*remaining))]
    TooYoung {
        /// How long to keep the tombstone.
        remaining: Duration,
    },
}

impl<N: Ord + Clone> TombstoneGc<N> {
    /// Creates a collector with a grace period for tombstones, and the [window](crate::HintStore::window)
    /// of the hints.
    ///
    /// # Errors
    ///
    /// Returns an error if the grace period is not longer than the window, because a hint could then bring a
    /// deleted value back.
    pub fn new(grace: Duration, hint_window: Duration) -> Result<Self, ConfigError> {
        if grace <= hint_window {
            let window = duration::text(hint_window);
            let expected = format!("more than {window}, the window of the hints");
            return Err(ConfigError::new("grace", duration::text(grace), expected));
        }
        Ok(Self { grace, repaired: BTreeMap::new() })
    }

    /// Reports that `node` has received everything that this replica had for it when the repair `began`.
    pub fn on_repaired(&mut self, node: N, began: Nanos) {
        self.repaired.insert(node, began);
    }

    /// Checks whether a tombstone can be removed.
    ///
    /// `stored` is when this replica stored it, which can be long after the deletion. `others` are the other
    /// replicas of the key, including those that are joining or leaving.
    ///
    /// If replicas can be restored from backups, pass the time at which the last replica stored the tombstone.
    /// Every backup within the grace period then has it.
    ///
    /// # Errors
    ///
    /// Returns the reason if the tombstone must be kept.
    pub fn check(&self, now: Nanos, stored: Nanos, others: &[N]) -> Result<(), TombstoneKept<N>> {
        if let Some(remaining) = self.grace.checked_sub(now.saturating_duration_since(stored)) {
            return Err(TombstoneKept::TooYoung { remaining });
        }
        let lacks_it = |node: &&N| self.repaired.get(node).is_none_or(|&began| began <= stored);
        match others.iter().find(lacks_it) {
            Some(node) => Err(TombstoneKept::NotRepaired { node: node.clone() }),
            None => Ok(()),
        }
    }
}

/// Uses the grace period of Cassandra, 10 days.
impl<N> Default for TombstoneGc<N> {
    fn default() -> Self {
        Self { grace: Duration::from_secs(240 * 3600), repaired: BTreeMap::new() }
    }
}

/// Formats a duration in whole seconds, rounded up.
fn in_seconds(duration: Duration) -> impl Display {
    let seconds = duration.as_secs().saturating_add((duration.subsec_nanos() > 0).into());
    duration::text(Duration::from_secs(seconds))
}
