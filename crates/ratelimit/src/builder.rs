//! The options of a limiter.

use std::sync::Arc;

use voussoir_core::{Clock, ConfigError};

use crate::limiter::{DEFAULT_MAX_KEYS, RateLimiter};
use crate::observe::{LimiterEvent, Observer};
use crate::plan::{self, Plan};

/// The options of a [`RateLimiter`]. With the feature `serde`, you can read them from a file:
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// # #[cfg(feature = "serde")] {
/// use voussoir::ratelimit::RateLimiterBuilder;
///
/// let options: RateLimiterBuilder = toml::from_str(r#"
///     max_keys = 50000
///     plans = [
///         { name = "free", limits = ["5/s", "fixed 1000/day"] },
///         { name = "pro", limits = ["50/s burst 200"] },
///     ]
/// "#)?;
/// assert_eq!(options.build()?.check_plan("ada", Some("pro"), 1).remaining(), 199);
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[must_use = "a builder has no effect until you call `build`"]
pub struct RateLimiterBuilder {
    plans: Vec<Plan>,
    max_keys: Option<usize>,
    #[cfg_attr(feature = "serde", serde(skip))]
    clock: Clock,
    #[cfg_attr(feature = "serde", serde(skip))]
    observer: Observer,
}

impl RateLimiter {
    /// Returns a builder. `plan` is the limit or the [`Plan`] of all requests that name no other plan.
    pub fn builder(plan: impl Into<Plan>) -> RateLimiterBuilder {
        RateLimiterBuilder {
            plans: vec![plan.into()],
            max_keys: None,
            clock: Clock::system(),
            observer: Observer::new(),
        }
    }
}

impl RateLimiterBuilder {
    /// Adds a plan that requests can name.
    pub fn plan(mut self, plan: Plan) -> Self {
        self.plans.push(plan);
        self
    }

    /// Sets the largest number of keys in each plan, 1,000,000 by default. New keys without room share one limit.
    pub fn max_keys(self, max_keys: usize) -> Self {
        Self { max_keys: Some(max_keys), ..self }
    }

    /// Sets the clock, [`Clock::system`] by default.
    ///
    /// The limiter reads the time of day once, so that windows begin at midnight UTC with every clock. If the
    /// machine is suspended or its time is set later, only [`Clock::wall`] keeps them there.
    pub fn clock(self, clock: impl Into<Clock>) -> Self {
        Self { clock: clock.into(), ..self }
    }

    /// Calls `observer` after each decision. See [`observe`](crate::observe).
    pub fn observer(
        mut self,
        observer: impl Fn(&LimiterEvent<'_>) + Send + Sync + 'static,
    ) -> Self {
        self.observer.add(Arc::new(observer));
        self
    }

    /// Builds the limiter.
    ///
    /// # Errors
    ///
    /// Returns an error if `max_keys` is 0, or if the name of a plan is repeated or [invalid](Plan::new).
    pub fn build(self) -> Result<RateLimiter, ConfigError> {
        plan::validate(&self.plans)?;
        let max_keys = self.max_keys.unwrap_or(DEFAULT_MAX_KEYS);
        if max_keys == 0 {
            return Err(ConfigError::new("max_keys", 0, "1 or more"));
        }
        Ok(RateLimiter::with_options(self.plans, max_keys, self.clock, self.observer))
    }
}
