//! The task that renews the [leases](Lease) of a limiter's running reservations.
//!
//! A call of less than 20 s only enters a map and leaves it again, and needs no task or call of its
//! own.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::{Shared, SharedLimiter};
use crate::connection::Redis;
use crate::holds::{Lease, retention};

/// A lease lasts for at least a minute, which leaves time to repeat a failed renewal twice.
const SHORTEST_PAUSE: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// After a stall of the process, all renewals are due together, and live calls wait behind them.
const RENEWALS_AT_ONCE: usize = 128;

#[derive(Default)]
pub(super) struct Renewals {
    running: HashMap<u64, Running>,
    task: Option<JoinHandle<()>>,
}

struct Running {
    lease: Lease,
    began_at: Instant,
    due_at: Instant,
}

impl SharedLimiter {
    /// Renews `lease` until [`stop_renewing`](Self::stop_renewing) gets the returned id.
    pub(super) fn start_renewing(&self, lease: Lease) -> u64 {
        let id = lease.id;
        let now = Instant::now();

        let mut renewals = self.0.renewals.lock();
        renewals.running.insert(id, Running { lease, began_at: now, due_at: now + SHORTEST_PAUSE });
        self.keep_running(&mut renewals.task, || renew_leases(Arc::downgrade(&self.0)));
        id
    }

    pub(super) fn stop_renewing(&self, id: u64) {
        self.0.renewals.lock().running.remove(&id);
    }

    /// Renews a lease unless its call has ended meanwhile. After a failure, it stays due.
    async fn renew(&self, redis: &Redis, id: u64) {
        let lease = self.0.renewals.lock().running.get(&id).map(|it| it.lease.clone());
        let Some(mut lease) = lease else { return };
        self.update_limits(&mut lease.stored);

        // A background call waits a minute for a silent node. The next round would wait with it,
        // and the leases on a cluster's other nodes would end.
        let now = Instant::now();
        if let Ok(Ok(())) = timeout(POLL_INTERVAL, lease.renew(redis)).await
            && let Some(running) = self.0.renewals.lock().running.get_mut(&id)
        {
            running.due_at = now + SHORTEST_PAUSE.max((now - running.began_at) / 4);
        }
    }
}

impl Renewals {
    /// Returns the ids of the leases that are due, or `None` if the task has to end.
    fn due(&mut self) -> Option<Vec<u64>> {
        if self.running.is_empty() {
            // This also frees the memory that a burst has taken.
            *self = Self::default();
            return None;
        }

        // A reservation that was leaked would otherwise be renewed long after its hold is gone.
        let now = Instant::now();
        let is_gone = |it: &Running| now - it.began_at > retention(&it.lease.stored);
        self.running.retain(|_, it| it.due_at > now || !is_gone(it));

        Some(self.running.iter().filter(|(_, it)| it.due_at <= now).map(|(id, _)| *id).collect())
    }
}

/// Holds the limiter only while it renews, so that an idle task keeps no connection open.
async fn renew_leases(shared: Weak<Shared>) {
    while let Some(limiter) = shared.upgrade().map(SharedLimiter) {
        let Some(due) = limiter.0.renewals.lock().due() else { return };

        let redis = limiter.0.redis.awaiting_late_replies();
        stream::iter(due)
            .for_each_concurrent(RENEWALS_AT_ONCE, |id| limiter.renew(&redis, id))
            .await;

        drop((limiter, redis));
        sleep(POLL_INTERVAL).await;
    }
}
