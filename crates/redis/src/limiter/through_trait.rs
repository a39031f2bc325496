//! A shared limiter as a [`RateLimit`], whose answers must own their keys.

use std::time::Duration;

use voussoir_core::ConfigError;
use voussoir_ratelimit::internal::Operation;
use voussoir_ratelimit::{
    Answer, Decision, Denied, Key, Limit, Plan, RateLimit, RateLimiterBuilder, RestartedLimit,
    StoreError,
};

use super::SharedLimiter;

impl RateLimit for SharedLimiter {
    fn check(&self, key: &Key<'_>, n: u32) -> Answer<(Decision, Plan)> {
        let call = OwnedCall::new(self, key);
        Answer::later(async move { call.limiter.check_and_notify(call.key(), n).await })
    }

    fn peek(&self, key: &Key<'_>, n: u32) -> Answer<(Decision, Plan)> {
        let call = OwnedCall::new(self, key);
        Answer::later(async move { call.limiter.decide(call.key(), Operation::Peek, n).await })
    }

    fn until_ready_within(
        &self,
        key: &Key<'_>,
        n: u32,
        max_wait: Duration,
    ) -> Answer<Result<(), Denied>> {
        let call = OwnedCall::new(self, key);
        Answer::later(
            async move { call.limiter.until_ready_within(&call.key(), n, max_wait).await },
        )
    }

    fn until_ready_blocking(
        &self,
        key: &Key<'_>,
        n: u32,
        max_wait: Duration,
    ) -> Result<(), Denied> {
        self.until_ready_blocking(key, n, max_wait)
    }

    fn refund(&self, key: &Key<'_>, n: u32) -> Answer<Result<(), StoreError>> {
        let call = OwnedCall::new(self, key);
        Answer::later(
            async move { call.limiter.refund(&call.key(), n).await.map_err(StoreError::new) },
        )
    }

    fn force_consume(&self, key: &Key<'_>, n: u32) -> Answer<Result<(), StoreError>> {
        let call = OwnedCall::new(self, key);
        Answer::later(async move {
            call.limiter.force_consume(&call.key(), n).await.map_err(StoreError::new)
        })
    }

    fn remove(&self, key: &Key<'_>) -> Answer<Result<bool, StoreError>> {
        let call = OwnedCall::new(self, key);
        Answer::later(
            async move { call.limiter.remove(&call.key()).await.map_err(StoreError::new) },
        )
    }

    fn reconfigure(&self, options: RateLimiterBuilder) -> Result<Vec<RestartedLimit>, ConfigError> {
        self.replace_plans(options, None)
    }
}

struct OwnedCall {
    limiter: SharedLimiter,
    id: String,
    plan: Option<String>,
    limit: Option<Limit>,
}

impl OwnedCall {
    fn new(limiter: &SharedLimiter, key: &Key<'_>) -> Self {
        Self {
            limiter: limiter.clone(),
            id: key.id().to_owned(),
            plan: key.plan().map(str::to_owned),
            limit: key.limit(),
        }
    }

    fn key(&self) -> Key<'_> {
        super::key_of(&self.id, self.plan.as_deref(), self.limit)
    }
}
