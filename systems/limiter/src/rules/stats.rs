use std::sync::atomic::{AtomicU64, Ordering};

/// The number of requests that one rule has allowed and denied, as returned by
/// [`Rules::stats`](super::Rules::stats).
///
/// A request that only other rules deny is in neither count, because it takes none of this rule's
/// tokens. The same goes for a request that is refused before any limiter is asked, for example
/// because a required key is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleStats {
    /// The name of the rule.
    pub name: String,
    /// Requests that were within the limit of this rule, and that no other rule denied.
    pub allowed: u64,
    /// Requests that exceeded this rule's limit. A shadow rule counts such requests here, but does
    /// not deny them.
    pub denied: u64,
}

#[derive(Default)]
pub(super) struct RuleCounters {
    allowed: AtomicU64,
    denied: AtomicU64,
}

impl RuleCounters {
    pub(super) fn add_allowed(&self) {
        self.allowed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn add_denied(&self) {
        self.denied.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn stats(&self, name: &str) -> RuleStats {
        RuleStats {
            name: name.to_owned(),
            allowed: self.allowed.load(Ordering::Relaxed),
            denied: self.denied.load(Ordering::Relaxed),
        }
    }
}
