//! A hill climber that finds the window of small and weighted caches.

/// The first step, as a share of the capacity.
const STEP: f64 = 0.0625;
/// Steps shrink by this factor while the hit ratio is steady.
const DECAY: f64 = 0.98;
/// A larger change of the hit ratio restarts with the first step.
const RESTART: f64 = 0.05;

/// The hill climber of Einziger, Eytan, Friedman and Manes, "Adaptive software cache management"
/// (Middleware 2018), with the constants of its authors' library. It changes the window by a step and
/// turns back if the hit ratio fell.
#[derive(Debug)]
pub(super) struct Climber {
    hits: u64,
    requests: u64,
    /// Requests between steps.
    sample: u64,
    last_ratio: f64,
    /// The next step as a share of the capacity. Its sign is the direction.
    step: f64,
    share: f64,
}

impl Climber {
    /// Starts with a window of 10%, which loses on fewer traces than the paper's 1%.
    pub(super) fn new(sample: u64) -> Self {
        Self { hits: 0, requests: 0, sample, last_ratio: 0.0, step: STEP, share: 0.1 }
    }

    /// Returns the window for a cache of this capacity.
    #[expect(clippy::cast_sign_loss, reason = "the share is between 0 and 1")]
    pub(super) fn window(&self, capacity: u64) -> u64 {
        (capacity as f64 * self.share) as u64
    }

    /// Counts a request and returns whether the window changed.
    #[inline]
    pub(super) fn note(&mut self, hit: bool) -> bool {
        self.hits += u64::from(hit);
        self.requests += 1;
        let due = self.requests >= self.sample;
        if due {
            self.climb();
        }
        due
    }

    #[cold]
    fn climb(&mut self) {
        let ratio = self.hits as f64 / self.requests as f64;
        let change = ratio - self.last_ratio;
        let step = if change >= 0.0 { self.step } else { -self.step };
        self.share = (self.share + step).clamp(0.0, 0.99);
        self.step = if change.abs() >= RESTART { STEP.copysign(step) } else { step * DECAY };
        (self.last_ratio, self.hits, self.requests) = (ratio, 0, 0);
    }
}
