use core::time::Duration;

use super::window::Window;

/// The configuration of a [`CircuitBreaker`](crate::CircuitBreaker).
///
/// Every option that you leave out has its default. To create a breaker, call
/// [`builder`](Self::builder).
///
/// ```
/// # #[cfg(feature = "serde")] {
/// use voussoir_breaker::BreakerConfig;
///
/// let config: BreakerConfig = toml::from_str(
///     r#"
///     failure_rate = 0.5
///     window = "10s"
///     open_for = "30s"
///     "#,
/// )?;
/// let breaker = config.builder().build()?;
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[non_exhaustive]
pub struct BreakerConfig {
    /// See [`failure_rate`](crate::CircuitBreakerBuilder::failure_rate). The default is 0.5.
    pub failure_rate: Option<f64>,
    /// See [`failure_count`](crate::CircuitBreakerBuilder::failure_count).
    pub failure_count: Option<u32>,
    /// See [`consecutive_failures`](crate::CircuitBreakerBuilder::consecutive_failures).
    pub consecutive_failures: Option<u32>,
    /// See [`window`](crate::CircuitBreakerBuilder::window). The default is 60 calls.
    pub window: Option<Window>,
    /// See [`min_calls`](crate::CircuitBreakerBuilder::min_calls). The default is 20, or the size
    /// of the window if that is smaller.
    pub min_calls: Option<u32>,
    /// See [`slow_calls`](crate::CircuitBreakerBuilder::slow_calls). The default is 0.5.
    pub slow_rate: f64,
    /// See [`slow_calls`](crate::CircuitBreakerBuilder::slow_calls). By default, no call is slow.
    #[cfg_attr(feature = "serde", serde(with = "crate::optional_duration"))]
    pub slow_after: Option<Duration>,
    /// See [`open_for`](crate::CircuitBreakerBuilder::open_for). The default is 30 s.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub open_for: Duration,
    /// See [`open_growth`](crate::CircuitBreakerBuilder::open_growth). The default is 2.
    pub open_growth: f64,
    /// See [`max_open_for`](crate::CircuitBreakerBuilder::max_open_for). The default is 5 min.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub max_open_for: Duration,
    /// See [`open_jitter`](crate::CircuitBreakerBuilder::open_jitter). The default is 0.
    pub open_jitter: f64,
    /// See [`half_open_calls`](crate::CircuitBreakerBuilder::half_open_calls). The default is 5.
    pub half_open_calls: u32,
    /// See [`half_open_successes`](crate::CircuitBreakerBuilder::half_open_successes). By default,
    /// the rates decide.
    pub half_open_successes: Option<u32>,
    /// See [`half_open_for`](crate::CircuitBreakerBuilder::half_open_for). The default is
    /// `open_for`.
    #[cfg_attr(feature = "serde", serde(with = "crate::optional_duration"))]
    pub half_open_for: Option<Duration>,
    /// See [`ramp_up`](crate::CircuitBreakerBuilder::ramp_up). The default is 0 s.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub ramp_up: Duration,
}

impl Default for BreakerConfig {
    fn default() -> Self {
        Self {
            failure_rate: None,
            failure_count: None,
            consecutive_failures: None,
            window: None,
            min_calls: None,
            slow_rate: 0.5,
            slow_after: None,
            open_for: Duration::from_secs(30),
            open_growth: 2.0,
            max_open_for: Duration::from_secs(5 * 60),
            open_jitter: 0.0,
            half_open_calls: 5,
            half_open_successes: None,
            half_open_for: None,
            ramp_up: Duration::ZERO,
        }
    }
}
