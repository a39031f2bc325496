//! The rate limit on each user's changes, such as posts, likes, and follows.
//!
//! The server already gives each client a fair share of a node. But one post can write 10,000 rows
//! and notify 20 users, so changes have a much lower limit. If Redis is configured, the nodes keep
//! the counts in Redis, because a user could otherwise get the full limit on each node. While Redis
//! is down, each node falls back to its own counts.

use std::borrow::Cow;

use common::{Db, Error, OptionalRedis};
use http::request::Parts;
use voussoir::ratelimit::{Limit, RateLimiter};
#[cfg(feature = "redis")]
use voussoir::redis::SharedLimiter;
use voussoir::tower::{HeaderStyle, RateLimitLayer};

use crate::user::UserId;

/// Returns the middleware. An earlier middleware must put the [`UserId`] into the extensions of the
/// request.
#[cfg_attr(not(feature = "redis"), expect(unused_variables, clippy::unnecessary_wraps))]
pub(crate) fn layer(limit: Limit, redis: &OptionalRedis, db: &Db) -> Result<RateLimitLayer, Error> {
    #[cfg(feature = "redis")]
    if let Some(redis) = redis.get() {
        // Put the database's id in the name, because two deployments can share a Redis server and
        // have users with the same id.
        let name = format!("feed-changes-{}", db.identity().id);
        // Let checks wait up to 10 s in the Redis client's queue. With a short timeout, a busy node
        // could fail to send a check in time, and would then reject the user's request.
        let redis = redis.clone().with_queue_timeout(std::time::Duration::from_secs(10));
        let limiter = SharedLimiter::builder(name, limit).build(&redis)?;
        return Ok(RateLimitLayer::by_key(limiter, user).headers(HEADERS));
    }

    Ok(RateLimitLayer::by_key(RateLimiter::new(limit), user).headers(HEADERS))
}

/// The style of rate limit headers that Mastodon's clients read.
const HEADERS: HeaderStyle = HeaderStyle::XRateLimitEpoch;

fn user(request: &Parts) -> Option<Cow<'_, str>> {
    Some(request.extensions.get::<UserId>()?.to_string().into())
}
