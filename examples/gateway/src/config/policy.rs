//! `[policy]`: what the gateway does if an upstream does not answer.

use std::time::Duration;

use serde::Deserialize;
use voussoir::breaker::{BulkheadBuilder, CircuitBreakerBuilder, Hedge, PolicyBuilder, Retry};
use voussoir::duration;

/// The options of a policy. Parts that are left out do not exist, not even timeouts, because `[timeouts]` limits
/// each attempt.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Policy {
    #[serde(with = "duration::optional")]
    timeout: Option<Duration>,
    #[serde(with = "duration::optional")]
    attempt_timeout: Option<Duration>,
    retry: Option<Retry>,
    hedge: Option<Hedge>,
    bulkhead: Option<BulkheadBuilder>,
    pub(crate) breaker: Option<CircuitBreakerBuilder>,
}

impl Policy {
    pub(crate) fn builder(&self) -> PolicyBuilder {
        let mut policy = PolicyBuilder::default()
            .timeout(self.timeout.unwrap_or(Duration::MAX))
            .attempt_timeout(self.attempt_timeout.unwrap_or(Duration::MAX));
        if let Some(retry) = &self.retry {
            policy = policy.retry(retry.clone());
        }
        if let Some(hedge) = self.hedge {
            policy = policy.hedge(hedge);
        }
        if let Some(bulkhead) = &self.bulkhead {
            policy = policy.bulkhead(bulkhead.clone());
        }
        if let Some(breaker) = &self.breaker {
            policy = policy.breaker(breaker.clone());
        }
        policy
    }
}
