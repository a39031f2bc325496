use alloc::vec::Vec;
use core::fmt;
use core::future::{Future, poll_fn, ready};
use core::hash::Hash;
use core::mem;
use core::task::{Poll, Waker};
use core::time::Duration;
use std::collections::HashMap;
use std::thread;

use parking_lot::Mutex;
use voussoir_core::internal::ReadClock;
use voussoir_core::{Nanos, Sleep, SystemClock};

use super::queue::{Next, WriteOutcome, WriteQueue};
use super::{
    AsyncStore, BatchError, Change, FlushReport, QueueFull, Store, Write, WriteBehindBuilder,
    WriteBehindConfig, WriteStats,
};
use crate::CacheEvent;
use crate::load::block_on;

pub(super) type Observer<K, V> =
    voussoir_core::internal::Observer<dyn Fn(&CacheEvent<'_, K, V>) + Send + Sync>;

/// A store whose changes are written later, in batches.
///
/// It starts no thread or task. Call [`run_pending`](Self::run_pending) in a loop: it writes what is due
/// and returns when to call it again. Before your program ends, call [`flush`](Self::flush).
///
/// ```
/// use std::collections::HashMap;
/// use std::convert::Infallible;
/// use std::sync::Mutex;
/// use voussoir_cache::store::{Change, Store, WriteBehind};
///
/// #[derive(Default)]
/// struct Table(Mutex<HashMap<u32, String>>);
///
/// impl Store<u32, String> for Table {
///     type Error = Infallible;
///     fn read(&self, key: &u32) -> Result<Option<String>, Infallible> {
///         Ok(self.0.lock().unwrap().get(key).cloned())
///     }
///     fn write(&self, key: &u32, change: &Change<String>) -> Result<(), Infallible> {
///         let mut table = self.0.lock().unwrap();
///         match change {
///             Change::Put(value) => table.insert(*key, value.clone()),
///             Change::Delete => table.remove(key),
///         };
///         Ok(())
///     }
/// }
///
/// let names = WriteBehind::builder(Table::default()).build()?;
/// names.put(1, "one".to_owned())?;
/// assert_eq!(names.get(&1), Ok(Some("one".to_owned()))); // not in the table yet
///
/// assert!(names.flush(std::thread::sleep).is_clean());
/// assert_eq!(names.store().read(&1), Ok(Some("one".to_owned())));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct WriteBehind<K, V, St, C = SystemClock> {
    store: St,
    clock: C,
    queue: Mutex<WriteQueue<K, V>>,
    /// Flushes that wait for the batch of another caller, by their number.
    waiting: Mutex<HashMap<u64, Waker>>,
    observer: Observer<K, V>,
}

impl<K, V, St> WriteBehind<K, V, St> {
    /// Returns a builder for a queue in front of `store`.
    pub fn builder(store: St) -> WriteBehindBuilder<K, V, St> {
        WriteBehindConfig::default().builder(store)
    }
}

impl<K, V, St, C> WriteBehind<K, V, St, C> {
    pub(super) fn new(
        queue: WriteQueue<K, V>,
        store: St,
        clock: C,
        observer: Observer<K, V>,
    ) -> Self {
        Self { store, clock, queue: Mutex::new(queue), waiting: Mutex::default(), observer }
    }

    /// Returns the store, which does not have the pending changes yet.
    pub fn store(&self) -> &St {
        &self.store
    }

    /// Returns the number of pending changes.
    pub fn len(&self) -> usize {
        self.queue.lock().len()
    }

    /// Returns whether no changes are pending.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns counts of the changes so far.
    pub fn stats(&self) -> WriteStats {
        self.queue.lock().stats()
    }

    fn notify(&self, event: &CacheEvent<'_, K, V>) {
        self.observer.notify(|observe| observe(event));
    }
}

impl<K: Eq + Hash + Clone, V: Clone, St, C: ReadClock> WriteBehind<K, V, St, C> {
    /// Sets the value of `key`: at once for readers of this queue, and later in the store. Complexity:
    /// O(log n) for n pending changes.
    ///
    /// # Errors
    ///
    /// Returns the change if too many are pending.
    pub fn put(&self, key: K, value: V) -> Result<(), QueueFull<K, V>> {
        self.change(key, Change::Put(value))
    }

    /// Deletes the value of `key`: at once for readers of this queue, and later in the store.
    /// Complexity: O(log n) for n pending changes.
    ///
    /// # Errors
    ///
    /// Returns the change if too many are pending.
    pub fn delete(&self, key: K) -> Result<(), QueueFull<K, V>> {
        self.change(key, Change::Delete)
    }

    fn change(&self, key: K, change: Change<V>) -> Result<(), QueueFull<K, V>> {
        self.queue.lock().push(self.clock.now(), key, change)
    }

    /// Returns the pending change of `key`.
    fn pending(&self, key: &K) -> Option<Change<V>> {
        self.queue.lock().get(key).cloned()
    }

    /// Returns the value of `key`, from the pending changes or from the store.
    ///
    /// # Errors
    ///
    /// Returns the error of the store.
    pub fn get(&self, key: &K) -> Result<Option<V>, St::Error>
    where
        St: Store<K, V>,
    {
        self.pending(key).map_or_else(|| self.store.read(key), |change| Ok(change.into_value()))
    }

    /// Like [`get`](Self::get), for tasks.
    ///
    /// # Errors
    ///
    /// Returns the error of the store.
    pub async fn get_async(&self, key: &K) -> Result<Option<V>, St::Error>
    where
        St: AsyncStore<K, V>,
    {
        match self.pending(key) {
            Some(change) => Ok(change.into_value()),
            None => self.store.read(key).await,
        }
    }

    /// Writes the changes that are due. Returns when to call it again, or `None` if nothing is pending
    /// that another caller is not writing.
    pub fn run_pending(&self) -> Option<Nanos>
    where
        St: Store<K, V>,
        St::Error: fmt::Debug,
    {
        block_on(self.run_pending_with(|batch| async move { self.write(batch) }))
    }

    /// Like [`run_pending`](Self::run_pending), for tasks.
    ///
    /// Poll the future until it is ready, or drop it. If you hold it without polling it while the store
    /// writes, flushes of other tasks wait for it.
    pub async fn run_pending_async(&self) -> Option<Nanos>
    where
        St: AsyncStore<K, V>,
        St::Error: fmt::Debug,
    {
        self.run_pending_with(|batch| self.write_async(batch)).await
    }

    async fn run_pending_with<F>(&self, write: impl Fn(Vec<Write<K, V>>) -> F) -> Option<Nanos>
    where
        F: Future<Output = ()>,
    {
        // Read once, so that each change is tried at most once.
        let now = self.clock.now();
        loop {
            let next = self.queue.lock().next(now);
            match next {
                Next::Write(batch) => write(batch).await,
                Next::WaitUntil(at) => return Some(at),
                Next::WaitForBatch | Next::Idle => return None,
            }
        }
    }

    /// Writes all changes that were made before the call. Returns when the store has confirmed each of
    /// them, or a later change of the same key, or when they are given up.
    ///
    /// `sleep` waits between attempts, for example [`std::thread::sleep`].
    pub fn flush(&self, sleep: impl Fn(Duration)) -> FlushReport
    where
        St: Store<K, V>,
        St::Error: fmt::Debug,
    {
        let sleep = |duration| {
            sleep(duration);
            ready(())
        };
        block_on(self.flush_with(|batch| async move { self.write(batch) }, sleep))
    }

    /// Like [`flush`](Self::flush), for tasks.
    ///
    /// If you drop the future while the store writes, the batch is written again later. That does not
    /// count as a failed attempt.
    pub async fn flush_async(&self, sleep: impl Sleep) -> FlushReport
    where
        St: AsyncStore<K, V>,
        St::Error: fmt::Debug,
    {
        self.flush_with(|batch| self.write_async(batch), |duration| sleep.sleep(duration)).await
    }

    async fn flush_with<F, G>(
        &self,
        write: impl Fn(Vec<Write<K, V>>) -> F,
        sleep: impl Fn(Duration) -> G,
    ) -> FlushReport
    where
        F: Future<Output = ()>,
        G: Future<Output = ()>,
    {
        let flush = Flush { behind: self, number: self.queue.lock().start_flush() };
        loop {
            let now = self.clock.now();
            let (next, completed) = {
                let mut queue = self.queue.lock();
                match queue.flushed(flush.number) {
                    Some(report) => return report,
                    None => (queue.next_for(flush.number, now), queue.completed()),
                }
            };
            match next {
                Next::Write(batch) => write(batch).await,
                Next::WaitUntil(at) => sleep(at.saturating_duration_since(now)).await,
                Next::WaitForBatch | Next::Idle => flush.next_batch(completed).await,
            }
        }
    }

    fn write(&self, batch: Vec<Write<K, V>>)
    where
        St: Store<K, V>,
        St::Error: fmt::Debug,
    {
        let batch = Batch { behind: self, writes: batch };
        let result = self.store.write_batch(&batch.writes);
        batch.complete(&result);
    }

    async fn write_async(&self, batch: Vec<Write<K, V>>)
    where
        St: AsyncStore<K, V>,
        St::Error: fmt::Debug,
    {
        let batch = Batch { behind: self, writes: batch };
        let result = self.store.write_batch(&batch.writes).await;
        batch.complete(&result);
    }

    /// Records the outcome of a batch, wakes the flushes, and reports the changes that are given up.
    fn complete<'e>(
        &self,
        writes: Vec<Write<K, V>>,
        outcome: impl Fn(usize) -> WriteOutcome,
        error: impl Fn(usize) -> Option<&'e dyn fmt::Debug>,
    ) {
        let now = self.clock.now();
        let abandoned = self.queue.lock().complete(now, writes, outcome);
        let waiting = mem::take(&mut *self.waiting.lock());
        waiting.into_values().for_each(Waker::wake);
        for (index, write) in &abandoned {
            self.notify(&CacheEvent::WriteAbandoned {
                key: &write.key,
                change: &write.change,
                attempts: write.attempt,
                error: error(*index),
            });
        }
    }
}

/// A flush under way.
struct Flush<'a, K, V, St, C> {
    behind: &'a WriteBehind<K, V, St, C>,
    number: u64,
}

impl<K: Eq + Hash + Clone, V: Clone, St, C: ReadClock> Flush<'_, K, V, St, C> {
    /// Waits until more than `completed` batches are complete.
    async fn next_batch(&self, completed: u64) {
        let mut is_waiting = false;
        poll_fn(|context| {
            if is_waiting {
                return Poll::Ready(());
            }
            is_waiting = true;
            let waker = context.waker().clone();
            let old = self.behind.waiting.lock().insert(self.number, waker);
            drop(old);
            // The batch may have been completed before the waker was stored.
            let is_pending = self.behind.queue.lock().completed() == completed;
            if is_pending { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }
}

impl<K, V, St, C> Drop for Flush<'_, K, V, St, C> {
    fn drop(&mut self) {
        self.behind.queue.lock().end_flush(self.number);
        let waker = self.behind.waiting.lock().remove(&self.number);
        drop(waker);
    }
}

/// A batch under way. If it is dropped without a result, its changes are written again.
struct Batch<'a, K: Eq + Hash + Clone, V: Clone, St, C: ReadClock> {
    behind: &'a WriteBehind<K, V, St, C>,
    writes: Vec<Write<K, V>>,
}

impl<K: Eq + Hash + Clone, V: Clone, St, C: ReadClock> Batch<'_, K, V, St, C> {
    fn complete<E: fmt::Debug>(mut self, result: &Result<(), BatchError<E>>) {
        let error = |index| result.as_ref().err().and_then(|error| error.get(index));
        let outcome = |index| match error(index) {
            Some(_) => WriteOutcome::Failed,
            None => WriteOutcome::Written,
        };
        let shown = |index| error(index).map(|error| error as &dyn fmt::Debug);
        self.behind.complete(mem::take(&mut self.writes), outcome, shown);
    }
}

impl<K: Eq + Hash + Clone, V: Clone, St, C: ReadClock> Drop for Batch<'_, K, V, St, C> {
    fn drop(&mut self) {
        if !self.writes.is_empty() {
            // A store that panics counts as a failure, a dropped future does not.
            let is_panic = thread::panicking();
            let outcome = if is_panic { WriteOutcome::Failed } else { WriteOutcome::Canceled };
            self.behind.complete(mem::take(&mut self.writes), |_| outcome, |_| None);
        }
    }
}

impl<K, V, St, C> Drop for WriteBehind<K, V, St, C> {
    fn drop(&mut self) {
        let changes = self.queue.get_mut().len();
        if changes > 0 {
            self.notify(&CacheEvent::WritesLost { changes });
        }
    }
}

impl<K, V, St, C> fmt::Debug for WriteBehind<K, V, St, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteBehind").field("pending", &self.len()).finish_non_exhaustive()
    }
}
