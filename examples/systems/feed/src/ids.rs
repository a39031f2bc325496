//! Ids that grow with the time. Several nodes need no configuration for them.

use std::time::Duration;

use common::{Error, OptionalRedis};
use voussoir::idgen::{ClockPolicy, Layout, Snowflake};
#[cfg(feature = "redis")]
use voussoir::redis::LeasedSnowflake;

use crate::error::{FeedError, Result};

pub(crate) const LAYOUT: Layout = Layout::TWITTER;

/// A node makes ids for about this long without Redis. The first start on an empty Redis takes as long.
#[cfg(feature = "redis")]
const LEASE: Duration = Duration::from_secs(15);

pub(crate) enum Ids {
    Alone(Snowflake),
    #[cfg(feature = "redis")]
    Leased(LeasedSnowflake),
}

impl Ids {
    #[cfg_attr(not(feature = "redis"), allow(unused_variables, clippy::unused_async))]
    pub(crate) async fn start(redis: &OptionalRedis) -> Result<Self, Error> {
        // A clock that is set back must not stop all posts. Times are stored apart from the ids.
        let policy = ClockPolicy::Borrow { at_most: Duration::MAX };
        let builder = Snowflake::builder(LAYOUT).when_clock_behind(policy);
        #[cfg(feature = "redis")]
        if let Some(redis) = redis.get() {
            tracing::info!("leasing a worker number, which takes {LEASE:?} if Redis is empty");
            return Ok(Self::Leased(LeasedSnowflake::start(redis, "feed", builder, LEASE).await?));
        }
        Ok(Self::Alone(builder.worker(0).build()?))
    }

    pub(crate) async fn next(&self) -> Result<i64> {
        let id = match self {
            Self::Alone(ids) => ids.next_async().await,
            #[cfg(feature = "redis")]
            Self::Leased(ids) => ids.next().await,
        };
        id.map(i64::from).map_err(FeedError::unavailable)
    }

    /// Frees the worker number for the next node.
    #[cfg_attr(not(feature = "redis"), allow(clippy::unused_async, clippy::unused_self))]
    pub(crate) async fn release(&self) {
        #[cfg(feature = "redis")]
        if let Self::Leased(ids) = self
            && let Err(error) = ids.release().await
        {
            tracing::warn!(%error, "the worker number stays leased for {LEASE:?}");
        }
    }
}
