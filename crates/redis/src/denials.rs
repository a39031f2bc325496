//! The requests that Redis has just denied, so that a flood of requests does not reach it.

use std::collections::HashMap;
use std::time::Duration;

use sha1_smol::Digest;
use voussoir_core::Nanos;
use voussoir_ratelimit::{Decision, Plan};

/// Other processes can return tokens, and Redis can restart, so all denials are forgotten after this time.
/// That also bounds their memory.
const LIFETIME: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Denials {
    by_key: HashMap<Digest, Denial>,
    cleared_at: Nanos,
    /// Grows when this process returns tokens. The reply to an earlier question may be outdated.
    pub(crate) epoch: u64,
}

/// Redis decided at an unknown time from `asked` to `answered`.
pub(crate) struct Denial {
    pub(crate) plan: Plan,
    pub(crate) decision: Decision,
    pub(crate) asked: Nanos,
    pub(crate) answered: Nanos,
}

impl Denials {
    /// Returns the decision if Redis would still deny this request.
    pub(crate) fn get(
        &mut self,
        key: Digest,
        plan: &Plan,
        cost: u32,
        now: Nanos,
    ) -> Option<Decision> {
        if now.as_duration().abs_diff(self.cleared_at.as_duration()) >= LIFETIME {
            (self.by_key, self.cleared_at) = (HashMap::new(), now);
        }
        let denial =
            self.by_key.get(&key).filter(|it| it.plan == *plan && it.decision.cost() == cost)?;
        // Deny only until the earliest possible end, but tell the client the latest one.
        let is_denied = now < denial.asked.saturating_add(denial.decision.retry_after()?);
        is_denied.then(|| denial.decision.after(now.saturating_duration_since(denial.answered)))
    }

    pub(crate) fn insert(&mut self, key: Digest, denial: Denial, epoch: u64) {
        if epoch == self.epoch {
            self.by_key.insert(key, denial);
        }
    }

    pub(crate) fn remove(&mut self, key: Digest) {
        self.by_key.remove(&key);
        self.epoch += 1;
    }
}
