//! The Redis connection through which nodes share rate limits, ids, and idempotency keys, and the
//! metrics for rate limiters.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use voussoir::ratelimit::observe::LimiterEvent;
use voussoir::ratelimit::{RateLimiter, TokenBucket};
use voussoir::redis::{Redis, RedisError};

use crate::Error;
use crate::metrics::register;

/// The `ratelimit_forgotten_keys_total` metric, which grows when a limiter has more clients than it
/// can track.
#[derive(Clone, Debug)]
pub struct ForgottenKeys(Counter);

impl ForgottenKeys {
    /// Adds the metric to `registry`.
    pub fn register(registry: &mut Registry) -> Self {
        let help = "Keys whose usage a full rate limiter has forgotten";
        Self(register(registry, "ratelimit_forgotten_keys", help))
    }

    /// Returns an observer that counts the keys whose usage a rate limiter forgets because it is
    /// full.
    pub fn observer(&self) -> impl Fn(&LimiterEvent<'_>) + Send + Sync + use<> {
        let counter = self.0.clone();
        move |event| {
            // Skip the usual case of 0, because even adding 0 would make all threads contend for
            // the counter's cache line.
            if event.forgotten_keys > 0 {
                counter.inc_by(event.forgotten_keys as u64);
            }
        }
    }
}

/// Connects to Redis. If Redis is down, returns a handle that connects later.
///
/// `voussoir::redis` already logs the start and the end of each outage. The returned handle also
/// logs calls that fail while Redis is available, for example because a key has the wrong type. It
/// logs at most one such failure per second.
///
/// # Errors
///
/// Returns an error if the URL, the certificate, the password, or the ACL is wrong.
pub async fn connect(url: &str) -> Result<Redis, Error> {
    let redis = match Redis::connect(url).await {
        Ok(redis) => redis,
        Err(error @ RedisError::InvalidSetup { .. }) => {
            return Err(format!("invalid --redis: {error}").into());
        }
        Err(error) => {
            tracing::error!(%error, "starting without Redis");
            Redis::connect_lazy(url)?
        }
    };

    let warnings = RateLimiter::new(TokenBucket::per_second(1));
    let watched = redis.clone();
    Ok(redis.with_observer(move |error| {
        if watched.stats().is_available && warnings.check("all").is_allowed() {
            tracing::warn!(%error, "a call to Redis has failed");
        }
    }))
}

/// Registers the metrics of a Redis connection. Their names start with `redis`.
pub fn register_metrics(all: &mut Registry, redis: &Redis) {
    all.sub_registry_with_prefix("redis").register_collector(Box::new(Stats(redis.clone())));
}

#[derive(Debug)]
struct Stats(Redis);

impl Collector for Stats {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        let stats = self.0.stats();
        let mut encode = |name, help, metric: &dyn EncodeMetric| {
            metric.encode(to.encode_descriptor(name, help, None, metric.metric_type())?)
        };

        let available = ConstGauge::new(i64::from(stats.is_available));
        encode("available", "0 during an outage", &available)?;

        let counters = [
            ("outages", "Times that Redis became unavailable", stats.outages),
            ("fallback_decisions", "Decisions of limiters without Redis", stats.fallback_decisions),
            ("failed_calls", "Calls that failed", stats.failed_calls),
            ("overloaded_calls", "Calls whose queue timeout expired", stats.overloaded_calls),
            ("connections", "Connections that were opened", stats.connections),
            ("refused_sweeps", "Sweeps of ended keys that Redis refused", stats.refused_sweeps),
        ];
        for (name, help, count) in counters {
            encode(name, help, &ConstCounter::new(count))?;
        }
        Ok(())
    }
}
