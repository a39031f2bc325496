use core::time::Duration;

use voussoir_core::{ConfigError, duration};

use super::bucket::{Bucket, Costs};
use super::reserve::SCALE;
use super::window::Window;
use super::{Model, RetryBudget};

/// The configuration of a [`RetryBudget`]: either `ratio` or `bucket`, with their options.
///
/// ```text
/// { ratio = 0.2, per_second = 10, ttl = "10s" }
/// { bucket = 500, cost = 5, timeout_cost = 10 }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[non_exhaustive]
pub struct RetryBudgetConfig {
    /// See [`RetryBudget::ratio`].
    pub ratio: Option<f64>,
    /// See [`RetryBudget::bucket`].
    pub bucket: Option<u32>,
    /// See [`RetryBudgetBuilder::per_second`].
    pub per_second: Option<f64>,
    /// See [`RetryBudgetBuilder::ttl`].
    #[cfg_attr(feature = "serde", serde(with = "crate::optional_duration"))]
    pub ttl: Option<Duration>,
    /// See [`RetryBudgetBuilder::per_success`].
    pub per_success: Option<f64>,
    /// See [`RetryBudgetBuilder::cost`].
    pub cost: Option<u32>,
    /// See [`RetryBudgetBuilder::timeout_cost`].
    pub timeout_cost: Option<u32>,
    /// See [`RetryBudgetBuilder::refusal_cost`].
    pub refusal_cost: Option<u32>,
}

/// A builder for a [`RetryBudget`].
#[derive(Clone, Copy, Debug)]
#[must_use = "a builder does nothing until you call `build`"]
pub struct RetryBudgetBuilder {
    config: RetryBudgetConfig,
}

impl RetryBudget {
    /// Creates a builder for a budget that allows this share of the calls to be retried.
    ///
    /// By default, it also allows 10 retries per second, so that clients with few calls can retry,
    /// and tokens expire after 10 s. These are the values of Finagle.
    pub fn ratio(ratio: f64) -> RetryBudgetBuilder {
        RetryBudgetConfig { ratio: Some(ratio), ..RetryBudgetConfig::default() }.builder()
    }

    /// Creates a builder for a bucket with this capacity. It is full at first.
    ///
    /// By default, a retry costs 1 token, and a call that succeeds at the first attempt adds 1. A
    /// retry that succeeds returns its tokens.
    pub fn bucket(capacity: u32) -> RetryBudgetBuilder {
        RetryBudgetConfig { bucket: Some(capacity), ..RetryBudgetConfig::default() }.builder()
    }

    /// Creates a builder for the bucket of the AWS SDKs since November 2026.
    pub fn aws() -> RetryBudgetBuilder {
        Self::bucket(500).cost(14).refusal_cost(5)
    }
}

impl RetryBudgetConfig {
    /// Creates a builder with these options.
    pub const fn builder(&self) -> RetryBudgetBuilder {
        RetryBudgetBuilder { config: *self }
    }
}

impl RetryBudgetBuilder {
    /// Sets the number of tokens that each second adds.
    pub const fn per_second(mut self, tokens: f64) -> Self {
        self.config.per_second = Some(tokens);
        self
    }

    /// Sets how long the tokens of a ratio last, with a precision of a sixteenth.
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.config.ttl = Some(ttl);
        self
    }

    /// Sets the number of tokens that a call adds to a bucket if its first attempt succeeds.
    pub const fn per_success(mut self, tokens: f64) -> Self {
        self.config.per_success = Some(tokens);
        self
    }

    /// Sets the number of tokens that a retry takes from a bucket.
    pub const fn cost(mut self, tokens: u32) -> Self {
        self.config.cost = Some(tokens);
        self
    }

    /// Sets the cost of a retry after a timeout. The default is `cost`.
    pub const fn timeout_cost(mut self, tokens: u32) -> Self {
        self.config.timeout_cost = Some(tokens);
        self
    }

    /// Sets the cost of a retry after a refusal. The default is `cost`.
    pub const fn refusal_cost(mut self, tokens: u32) -> Self {
        self.config.refusal_cost = Some(tokens);
        self
    }

    /// Creates the budget.
    ///
    /// # Errors
    ///
    /// Returns an error if an option is out of range or belongs to the other kind of budget.
    pub fn build(self) -> Result<RetryBudget, ConfigError> {
        let config = self.config;
        let model = match (config.ratio, config.bucket) {
            (Some(ratio), None) => Model::Ratio(window(ratio, &config)?),
            (None, Some(capacity)) => Model::Bucket(bucket(capacity, &config)?),
            (None, None) => {
                return Err(ConfigError::new("ratio", "missing", "`ratio` or `bucket`"));
            }
            (Some(ratio), Some(_)) => {
                return Err(ConfigError::new("ratio", ratio, "no `bucket` beside it"));
            }
        };
        Ok(RetryBudget(model))
    }
}

fn window(ratio: f64, config: &RetryBudgetConfig) -> Result<Window, ConfigError> {
    let RetryBudgetConfig { per_success, cost, timeout_cost, refusal_cost, .. } = *config;
    if per_success.is_some() || cost.or(timeout_cost).or(refusal_cost).is_some() {
        return Err(ConfigError::new("ratio", ratio, "no costs and no `per_success` beside it"));
    }
    let deposit = thousandths("ratio", ratio)?;
    let per_second = config.per_second.unwrap_or(10.0);
    thousandths("per_second", per_second)?;
    let ttl = config.ttl.unwrap_or(Duration::from_secs(10));
    if !(Duration::from_millis(100)..=Duration::from_secs(3600)).contains(&ttl) {
        return Err(ConfigError::new("ttl", duration::text(ttl), "100ms to 1h"));
    }
    Ok(Window::new(deposit, per_second, ttl))
}

fn bucket(capacity: u32, config: &RetryBudgetConfig) -> Result<Bucket, ConfigError> {
    if !(1..=Bucket::MAX_TOKENS).contains(&capacity) {
        return Err(ConfigError::new("bucket", capacity, "1 to 4294967 tokens"));
    }
    if let Some(ttl) = config.ttl {
        return Err(ConfigError::new("ttl", duration::text(ttl), "no `bucket` beside it"));
    }
    let cost = config.cost.unwrap_or(1);
    let costs = Costs {
        other: cost,
        timeout: config.timeout_cost.unwrap_or(cost),
        refusal: config.refusal_cost.unwrap_or(cost),
    };
    let per_success = thousandths("per_success", config.per_success.unwrap_or(1.0))?;
    let per_second = thousandths("per_second", config.per_second.unwrap_or(0.0))?;
    Ok(Bucket::new(capacity, costs, per_success, per_second))
}

fn thousandths(option: &'static str, tokens: f64) -> Result<u32, ConfigError> {
    if !(0.0..=1_000.0).contains(&tokens) {
        return Err(ConfigError::new(option, tokens, "0 to 1000"));
    }
    #[expect(clippy::cast_sign_loss, reason = "checked above")]
    Ok((tokens * f64::from(SCALE) + 0.5) as u32)
}
