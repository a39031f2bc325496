use alloc::sync::Arc;
use alloc::task::Wake;
use alloc::vec::Vec;
use core::future::{Future, poll_fn};
use core::pin::pin;
use core::task::{Context, Waker};

use crate::load::{Blocked, Load, Outcome, Waiters};
use crate::shard::{Shards, shard_of};

/// The right and the duty to load a key. If it is dropped without an outcome, because of a panic or
/// because its future was dropped, a waiter takes over.
#[must_use = "dropping it passes the load on to a waiter"]
pub(super) struct Lead<K, V> {
    shards: Arc<Shards<K, V>>,
    pub(super) load: Arc<Load<K, V>>,
    /// Identifies this leader: a waiter may have taken over since.
    number: u32,
    is_finished: bool,
}

impl<K, V> Lead<K, V> {
    pub(super) fn new(shards: &Arc<Shards<K, V>>, load: Arc<Load<K, V>>, number: u32) -> Self {
        Self { shards: Arc::clone(shards), load, number, is_finished: false }
    }

    /// Ends the load and wakes all waiters. `outcome` is called only if there are any, so that a value
    /// is not cloned for nobody. The load must no longer be in its table.
    pub(super) fn finish(mut self, outcome: impl FnOnce() -> Outcome<V>) {
        if self.load.waiters.count() > 0 {
            self.load.finish(outcome());
        }
        // Only now: if `outcome` panics, a waiter takes over.
        self.is_finished = true;
    }

    /// Wakes all waiters of a load whose outcome is set already.
    pub(super) fn finish_with_outcome(mut self) {
        self.is_finished = true;
        self.load.waiters.finish().into_iter().for_each(Waker::wake);
    }

    /// Returns whether no waiter has taken over.
    pub(super) fn is_current(&self) -> bool {
        self.load.waiters.is_led_by(self.number)
    }

    fn suspend(&self) {
        self.load.waiters.suspend(self.number).into_iter().for_each(Waker::wake);
    }

    fn resume(&self) {
        self.load.waiters.resume(self.number, Blocked::this_thread());
    }
}

impl<K, V> Drop for Lead<K, V> {
    fn drop(&mut self) {
        if !self.is_finished {
            self.load.waiters.abandon(self.number).into_iter().for_each(Waker::wake);
            forget_abandoned(&self.shards, &self.load);
        }
    }
}

/// Removes a load from its table if nobody leads it or waits for it.
pub(super) fn forget_abandoned<K, V>(shards: &Shards<K, V>, load: &Arc<Load<K, V>>) {
    if load.waiters.is_abandoned() {
        let mut shard = shard_of(shards, load.hash).lock();
        // Callers join under the lock of the shard.
        if load.waiters.is_abandoned() {
            shard.loads.take(load);
        }
    }
}

/// Runs the future of a loader for one or more keys. Records when it is polled, so that waiters can take
/// over if it no longer is.
pub(super) async fn run<K, V, T>(leads: &[Lead<K, V>], future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut watched: Option<(Waker, Waker)> = None;
    poll_fn(|context| {
        leads.iter().for_each(Lead::resume);
        let (_, waker) = match watched.take() {
            Some(same) if same.0.will_wake(context.waker()) => watched.insert(same),
            _ => {
                let task = context.waker().clone();
                let leaders =
                    leads.iter().map(|lead| (Arc::clone(&lead.load.waiters), lead.number));
                let watch = Watch { task: task.clone(), leaders: leaders.collect() };
                watched.insert((task, Waker::from(Arc::new(watch))))
            }
        };
        let polled = future.as_mut().poll(&mut Context::from_waker(waker));
        if polled.is_pending() {
            leads.iter().for_each(Lead::suspend);
        }
        polled
    })
    .await
}

/// A waker for the future of a loader. It also tells the waiters that the future should be polled soon.
struct Watch {
    task: Waker,
    leaders: Vec<(Arc<Waiters>, u32)>,
}

impl Wake for Watch {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        for (waiters, number) in &self.leaders {
            waiters.woken(*number).into_iter().for_each(Waker::wake);
        }
        self.task.wake_by_ref();
    }
}
