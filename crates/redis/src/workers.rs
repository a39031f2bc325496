use std::time::Duration;

use voussoir_core::Nanos;
use voussoir_idgen::WorkerLease;

use crate::connection::{Redis, Script};
use crate::error::{RedisError, WorkerError};

static SCRIPT: Script = Script::new(include_str!("workers.lua"));

/// Worker numbers that processes lease from a hash in Redis.
pub(crate) struct Workers {
    pub(crate) redis: Redis,
    pub(crate) key: String,
    pub(crate) ttl: Duration,
    /// How many workers there are.
    pub(crate) count: u64,
}

impl Workers {
    /// Leases a free worker. Returns how long to wait if Redis may have lost leases that are in use.
    pub(crate) async fn lease(&self) -> Result<Result<WorkerLease, Duration>, WorkerError> {
        match self.run(&[]).await?[..] {
            [after] => Ok(Err(Duration::from_micros(after))),
            [_, after] => Err(WorkerError::NoneFree { retry_after: Duration::from_micros(after) }),
            ref reply => Ok(Ok(read_lease(reply).ok_or(RedisError::InvalidReply)?)),
        }
    }

    /// Extends a lease. Returns `None` if it has ended.
    pub(crate) async fn renew(
        &self,
        lease: &WorkerLease,
    ) -> Result<Option<WorkerLease>, RedisError> {
        let until = lease.until().as_nanos().div_ceil(1000);
        let reply = self.run(&[lease.worker(), lease.fence(), until]).await?;
        Ok(read_lease(&reply))
    }

    async fn run(&self, lease: &[u64]) -> Result<Vec<u64>, RedisError> {
        let ttl = self.ttl.as_micros() as u64;
        self.redis.run(&SCRIPT, &[&self.key], (ttl, self.count, lease)).await
    }
}

fn read_lease(reply: &[u64]) -> Option<WorkerLease> {
    let &[worker, fence, from, until] = reply else { return None };
    let time = |micros: u64| Nanos::from_nanos(micros.saturating_mul(1000));
    Some(WorkerLease::new(worker, fence, time(from), time(until)))
}
