//! The Redis connection of a system that can also run without Redis.

use prometheus_client::registry::Registry;
#[cfg(feature = "redis")]
use voussoir::redis::Redis;

use crate::Error;

/// The connection that `--redis` names, if any. The type also exists without the `redis` feature,
/// so that a system needs `cfg` only where it uses Redis itself.
#[derive(Clone, Debug)]
pub struct OptionalRedis {
    #[cfg(feature = "redis")]
    redis: Option<Redis>,
}

impl OptionalRedis {
    /// Connects to Redis if there is a URL. If Redis is down, the connection is made later.
    ///
    /// # Errors
    ///
    /// Returns an error if the URL, the certificate, the password, or the ACL is wrong, or if this
    /// program was built without the `redis` feature.
    #[cfg_attr(not(feature = "redis"), expect(clippy::unused_async))]
    pub async fn connect(url: Option<&str>) -> Result<Self, Error> {
        match url {
            #[cfg(feature = "redis")]
            Some(url) => Ok(Self { redis: Some(crate::limits::connect(url).await?) }),
            #[cfg(not(feature = "redis"))]
            Some(_) => Err("cannot use --redis: build with `--features redis`".into()),
            None => Ok(Self {
                #[cfg(feature = "redis")]
                redis: None,
            }),
        }
    }

    /// Connects once, only to detect a misconfiguration at startup. Use this in a system that uses
    /// Redis only through a [`Broadcast`](crate::Broadcast), which connects in the background and
    /// so cannot report such errors at startup.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`connect`](Self::connect).
    pub async fn check(url: Option<&str>) -> Result<(), Error> {
        Self::connect(url).await.map(drop)
    }

    /// Returns the connection, if there is one.
    #[cfg(feature = "redis")]
    pub fn get(&self) -> Option<&Redis> {
        self.redis.as_ref()
    }

    /// Adds the metrics of the connection, if there is one. Their names start with `redis`.
    #[cfg_attr(not(feature = "redis"), expect(unused_variables))]
    pub fn register_metrics(&self, registry: &mut Registry) {
        #[cfg(feature = "redis")]
        if let Some(redis) = &self.redis {
            crate::limits::register_metrics(registry, redis);
        }
    }
}
