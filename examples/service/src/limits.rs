//! The connection to Redis for limits and idempotency keys that several nodes share.

use voussoir::ratelimit::{RateLimiter, TokenBucket};
use voussoir::redis::Redis;

use crate::Error;

/// Connects to Redis, or later if it is down. Logs at most one failed call per second.
///
/// # Errors
///
/// Returns an error if the URL is invalid.
pub async fn connect(url: &str) -> Result<Redis, Error> {
    let redis = Redis::connect(url).await.or_else(|error| {
        Redis::connect_lazy(url).inspect(|_| tracing::error!(%error, "starting without Redis"))
    });
    let warnings = RateLimiter::new(TokenBucket::per_second(1));
    Ok(redis.map_err(|error| format!("invalid --redis: {error}"))?.with_observer(move |error| {
        if warnings.check("all").is_allowed() {
            tracing::warn!(%error, "cannot use Redis");
        }
    }))
}
