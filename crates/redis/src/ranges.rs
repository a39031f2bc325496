use redis::Cmd;
use voussoir_idgen::{RangeAllocator, RangeAllocatorBuilder};

use crate::connection::Redis;
use crate::error::RedisError;
use crate::script::Script;

static SCRIPT: Script =
    Script::new(concat!(include_str!("primary.lua"), include_str!("ranges.lua")));

impl Redis {
    /// Creates a builder for an allocator of unique numbers from a counter in Redis, which begins at 1.
    ///
    /// Processes with the same `key` share the counter, which is the entry `range:{key}` in Redis.
    /// Each reserves blocks of numbers, so that Redis is rarely asked and may be down for minutes.
    ///
    /// ```no_run
    /// use voussoir_redis::Redis;
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let redis = Redis::connect("redis://127.0.0.1").await?;
    /// let orders = redis.range_allocator("orders").block(100).build()?;
    /// let order = orders.next().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Lost data
    ///
    /// **Redis must persist its data**, for example with `appendonly yes`. If it loses the counter, numbers
    /// begin at 1 again and repeat.
    ///
    /// A failover or a restart may lose the last second of writes. So the counter then skips 1,000 times the
    /// largest block. This does not help if a second failover also loses the skip. If numbers must never
    /// repeat, use a database that loses no writes as the source of a [`RangeAllocator`].
    ///
    /// The Redis user needs the permission to call `INFO`, which tells whether the server was replaced.
    pub fn range_allocator(&self, key: &str) -> RangeAllocatorBuilder<RedisError> {
        let (redis, key) = (self.clone(), format!("range:{key}"));
        RangeAllocator::builder(move |n| {
            let (redis, key) = (redis.clone(), key.clone());
            async move { redis.reserve(&key, n).await }
        })
    }

    async fn reserve(&self, key: &str, n: u64) -> Result<std::ops::Range<u64>, RedisError> {
        let arguments = |command: &mut Cmd| {
            command.arg(1).arg(key).arg(n);
        };
        let reply = self.run(&SCRIPT, arguments).await?;
        let (last, _): (u64, u64) =
            redis::from_redis_value(reply).map_err(|_| RedisError::InvalidReply)?;
        let end = last.saturating_add(1);
        Ok(end.saturating_sub(n)..end)
    }
}
