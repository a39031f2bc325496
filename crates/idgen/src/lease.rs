use core::time::Duration;

use thiserror::Error;
use voussoir_core::Nanos;
use voussoir_core::internal::RetryHint;

/// The right to make ids as one worker for a limited time.
///
/// A lease covers the time that *ids carry*, and two leases of the same worker never overlap. A
/// generator with a lease makes only ids that the lease covers. So ids stay unique even if a
/// process does not notice that its lease has expired, or if its clock is wrong.
///
/// `voussoir::redis` leases workers through Redis. Without Redis, keep
/// `fence` and `until` per worker in your own database. In one transaction:
///
/// * To lease, choose a worker with `until <= now`. Add 1 to its `fence` and set `until = now +
///   ttl`. The lease begins at `now`.
/// * To renew, check that `fence` is unchanged and `until > now`, and set `until = now + ttl`.
/// * To release, [`close`](crate::Snowflake::close) the generator, set `until` to the time that it
///   returns, and add 1 to `fence`.
///
/// Renew a lease long before it ends:
///
/// ```
/// # use std::time::Duration;
/// use voussoir_idgen::{Clock, Layout, Snowflake, WorkerLease};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let (worker, fence, from) = (7, 1, Clock::wall().now());
/// # let until = from.saturating_add(Duration::from_secs(60));
/// # let renew_in_database = async |lease: &WorkerLease| Ok::<_, ()>(*lease);
/// let mut lease = WorkerLease::new(worker, fence, from, until); // from your database
/// let ids = Snowflake::builder(Layout::TWITTER).lease(&lease).build()?;
///
/// # for _ in 0..2 {
/// // Repeat this in a background task. After a failure, it retries sooner.
/// tokio::time::sleep(lease.renewal_delay_at(Clock::wall().now())).await;
/// if let Ok(renewed) = renew_in_database(&lease).await {
///     ids.extend_lease(&renewed)?;
///     lease = renewed;
/// }
/// # }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WorkerLease {
    id: LeaseId,
    from: Nanos,
    until: Nanos,
}

/// The part of a lease that stays the same when it is renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LeaseId {
    pub(crate) worker: u64,
    pub(crate) fence: u64,
}

impl WorkerLease {
    /// Creates a lease for ids whose time is at least `from` and less than `until`.
    pub const fn new(worker: u64, fence: u64, from: Nanos, until: Nanos) -> Self {
        Self { id: LeaseId { worker, fence }, from, until }
    }

    /// Returns the worker id.
    pub const fn worker(&self) -> u64 {
        self.id.worker
    }

    /// Returns a number that grows with each holder of the worker. Send it along with writes, so
    /// that a database can refuse writes of an earlier holder.
    pub const fn fence(&self) -> u64 {
        self.id.fence
    }

    /// Returns the first time that ids may carry.
    pub const fn from(&self) -> Nanos {
        self.from
    }

    /// Returns the first time that ids may no longer carry.
    pub const fn until(&self) -> Nanos {
        self.until
    }

    /// Returns how long to wait before renewing the lease: a third of the time left, at least 10
    /// ms, or zero if the lease has ended.
    ///
    /// Call it again after a failed renewal. The attempts then become more frequent towards the end
    /// of the lease.
    pub fn renewal_delay_at(&self, now: Nanos) -> Duration {
        let left = self.until.saturating_duration_since(now);
        (left / 3).max(Duration::from_millis(10)).min(left)
    }

    pub(crate) const fn id(&self) -> LeaseId {
        self.id
    }
}

/// The error for a lease that cannot be given or used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LeaseError {
    /// All workers are leased.
    #[error("all workers are leased{}", RetryHint(Some(*retry_after)))]
    NoneFree {
        /// The time until the first lease ends, if it is not renewed.
        retry_after: Duration,
    },
    /// The generator was built with another lease.
    #[error("lease of worker {worker} with fence {fence} belongs to another generator")]
    Mismatch {
        /// The worker of the lease.
        worker: u64,
        /// The fence of the lease.
        fence: u64,
    },
}

impl LeaseError {
    /// Returns how long to wait before retrying, or `None` if time alone does not help.
    pub const fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::NoneFree { retry_after } => Some(*retry_after),
            Self::Mismatch { .. } => None,
        }
    }
}
