use core::time::Duration;

use voussoir_core::{ConfigError, Nanos};

use super::Limit;
use super::state::{LimitState, SharedLimitState};
use crate::algorithm::{LimitAlgorithm, sealed};
use crate::decision::Decision;
use crate::raw_decision::{RawDecision, Status};
use crate::snapshot::LimiterSnapshot;

/// Calls the algorithm of a limit. `Unlimited` and `Blocked` have no state and give the last
/// answer.
macro_rules! dispatch {
    ($limit:expr, $algorithm:ident => $call:expr, _ => $stateless:expr) => {
        match $limit {
            Limit::TokenBucket($algorithm) => $call,
            Limit::LeakyBucket($algorithm) => $call,
            Limit::FixedWindow($algorithm) => $call,
            Limit::SlidingWindowCounter($algorithm) => $call,
            #[cfg(feature = "std")]
            Limit::SlidingWindowLog($algorithm) => $call,
            Limit::Unlimited | Limit::Blocked => $stateless,
        }
    };
}

impl Limit {
    /// Returns the decision of `Unlimited` or `Blocked`.
    fn stateless(&self, n: u32) -> RawDecision {
        let is_allowed = n == 0 || *self == Self::Unlimited;
        let status = if is_allowed { Status::Allowed } else { Status::ExceedsCapacity };
        RawDecision::new(status, 0, 0, 0)
    }
}

impl sealed::Sealed for Limit {}
#[cfg(feature = "std")]
impl sealed::Single for Limit {}

impl LimitAlgorithm for Limit {
    type State = LimitState;
    type Shared = SharedLimitState;

    fn new_shared(&self) -> SharedLimitState {
        match self {
            #[cfg(feature = "std")]
            Self::SlidingWindowLog(_) => {
                SharedLimitState::More(crate::shared_state::LockedState::default())
            }
            _ => SharedLimitState::default(),
        }
    }

    fn validate(&self) -> Result<(), ConfigError> {
        dispatch!(self, algorithm => algorithm.validate(), _ => Ok(()))
    }

    #[inline]
    fn decide_at(&self, now: Nanos, state: &mut LimitState, n: u32) -> RawDecision {
        dispatch!(
            self,
            algorithm => state.update(|state| algorithm.decide_at(now, state, n)),
            _ => self.stateless(n)
        )
    }

    fn preview_at(&self, now: Nanos, state: &LimitState, n: u32) -> RawDecision {
        dispatch!(
            self,
            algorithm => state.read(|state| algorithm.preview_at(now, state, n)),
            _ => self.stateless(n)
        )
    }

    #[inline]
    fn decision_at(&self, now: Nanos, raw: RawDecision, n: u32) -> Decision {
        dispatch!(
            self,
            algorithm => algorithm.decision_at(now, raw, n),
            _ => if *self == Self::Unlimited { Decision::unlimited(n) } else { Decision::blocked(n) }
        )
    }

    fn force_consume_at(&self, now: Nanos, state: &mut LimitState, n: u32) {
        dispatch!(
            self,
            algorithm => state.update(|state| algorithm.force_consume_at(now, state, n)),
            _ => ()
        );
    }

    fn refund_at(&self, now: Nanos, state: &mut LimitState, n: u32) {
        dispatch!(
            self,
            algorithm => state.update(|state| algorithm.refund_at(now, state, n)),
            _ => ()
        );
    }

    #[inline]
    fn is_idle_at(&self, now: Nanos, state: &LimitState) -> bool {
        dispatch!(
            self,
            algorithm => state.read(|state| algorithm.is_idle_at(now, state)),
            _ => true
        )
    }

    fn exhausted_at(&self, now: Nanos) -> LimitState {
        let mut state = LimitState::default();
        dispatch!(
            self,
            algorithm => state.update(|state| *state = algorithm.exhausted_at(now)),
            _ => ()
        );
        state
    }

    fn refill_time(&self) -> Duration {
        dispatch!(self, algorithm => algorithm.refill_time(), _ => Duration::ZERO)
    }

    fn snapshot_at(&self, now: Nanos, state: &LimitState) -> LimiterSnapshot {
        dispatch!(
            self,
            algorithm => state.read(|state| algorithm.snapshot_at(now, state)),
            _ => LimiterSnapshot::default()
        )
    }

    fn restore_at(&self, now: Nanos, snapshot: &LimiterSnapshot) -> LimitState {
        let mut state = LimitState::default();
        dispatch!(
            self,
            algorithm => state.update(|state| *state = algorithm.restore_at(now, snapshot)),
            _ => ()
        );
        state
    }

    fn recover_clock_at(&self, now: Nanos, state: &mut LimitState) {
        dispatch!(
            self,
            algorithm => state.update(|state| algorithm.recover_clock_at(now, state)),
            _ => ()
        );
    }
}
