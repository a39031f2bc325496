//! Lets calls spill over from the caller's zone while that zone looks overloaded.
//!
//! The balancer does not know the capacity of a zone. So it moves calls out when local calls fail,
//! and slowly brings them back.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use voussoir_core::Nanos;

/// A local failure raises the spillover level (0 to 1) by this factor times the square of the
/// amount by which the backend's outlier score exceeds 1. Rare errors thus hardly matter, while a
/// burst of five failures, which ejects a backend by default, can raise the level to 1.
const STEP: f64 = 0.04;

/// The time that the spillover level takes to fall from 1 to 0, which brings the calls back to the
/// local zone. It must be longer than an overload takes to show up as failures.
const FADE_TIME: Duration = Duration::from_mins(1);

/// The minimum number of calls over which the spillover level falls from 1 to 0. If only time
/// counted, a service with little traffic would forget the failures between two calls.
const FADE_CALLS: u32 = 300;

#[derive(Default)]
pub(crate) struct ZoneSpillover {
    /// Whether the level is above 0. Usually it is not, and picks need no lock.
    is_active: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// At 0, failures move no calls out of the zone. At 1, calls are spread over all zones.
    level: f64,
    faded_until: Nanos,
}

impl ZoneSpillover {
    /// Counts a failed local call, which has left its backend with this outlier `score`.
    pub(crate) fn count_failure(&self, score: f64, now: Nanos) {
        let earlier_score = score - 1.0;
        if earlier_score <= 0.0 {
            return;
        }

        let mut state = self.state.lock();
        state.level = (state.level + STEP * earlier_score.powi(2)).min(1.0);
        state.faded_until = now;
        self.is_active.store(true, Ordering::Relaxed);
    }

    /// Lets the spillover level fade for one pick at `now`, and returns it.
    pub(crate) fn level_for_pick(&self, now: Nanos) -> f64 {
        if !self.is_active.load(Ordering::Relaxed) {
            return 0.0;
        }

        let mut state = self.state.lock();
        // Lower the level for the time that has passed, but by at most `1 / FADE_CALLS` per pick.
        // Any excess time carries over to later picks, so that the level also falls if the calls
        // come in bursts.
        let passed = now.saturating_duration_since(state.faded_until).min(FADE_TIME / FADE_CALLS);
        state.level = (state.level - passed.div_duration_f64(FADE_TIME)).max(0.0);
        state.faded_until = state.faded_until.saturating_add(passed).min(now);

        if state.level == 0.0 {
            self.is_active.store(false, Ordering::Relaxed);
        }
        state.level
    }
}
