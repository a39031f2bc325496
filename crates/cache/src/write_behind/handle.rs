//! The handle: it accepts changes, and passes the batches of the queue to the store.

use std::error::Error;
use std::future::poll_fn;
use std::hash::Hash;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::{fmt, mem};

use futures_util::future::select;
use parking_lot::Mutex;
use voussoir_core::{Clock, ConfigError};

use super::builder::{Options, WriteBehindBuilder};
use super::queue::{Next, Queue, QueueFull, WriteOutcome, WriteStats};
use super::store::{AnyStore, Store, Write};
use crate::event::{CacheEvent, Observer};
use crate::wakers::Wakers;

/// A queue of changes that reach a [`Store`] later, in batches. All clones share the queue.
///
/// It starts no task. Spawn [`run`](Self::run), and call [`flush`](Self::flush) before your program ends. The
/// [module page](super) has an example.
pub struct WriteBehind<K, V>(Arc<Shared<K, V>>);

struct Shared<K, V> {
    queue: Mutex<Queue<K, V>>,
    /// The calls of `run` and `flush` that wait for a change of the queue.
    writers: Wakers,
    store: Box<dyn AnyStore<K, V>>,
    clock: Clock,
    observer: Observer<K, V>,
}

impl<K: Hash + Eq + Clone, V: Clone> WriteBehind<K, V> {
    /// Returns a builder with the default options.
    pub fn builder() -> WriteBehindBuilder<K, V> {
        WriteBehindBuilder { options: Options::default(), observer: Observer::new() }
    }

    /// Sets the value of `key`: at once for [`get`](Self::get), and later in the store.
    ///
    /// # Errors
    ///
    /// Returns the change if the queue is full and has no pending change of `key` to replace.
    pub fn put(&self, key: K, value: V) -> Result<(), QueueFull<K, V>> {
        self.push(key, Some(value))
    }

    /// Deletes the value of `key`: at once for [`get`](Self::get), and later in the store.
    ///
    /// # Errors
    ///
    /// Returns the change if the queue is full and has no pending change of `key` to replace.
    pub fn delete(&self, key: K) -> Result<(), QueueFull<K, V>> {
        self.push(key, None)
    }

    /// Returns the value of `key`, from the pending changes or else from the store. A cache in front of the queue
    /// must load its values with this method.
    ///
    /// # Errors
    ///
    /// Returns the error of the store. `downcast` restores its type.
    pub async fn get(&self, key: &K) -> Result<Option<V>, Box<dyn Error + Send + Sync>> {
        let pending = self.0.queue.lock().get(key).cloned();
        match pending {
            Some(value) => Ok(value),
            None => self.0.store.read(key).await,
        }
    }

    /// Returns a future that writes each batch when it is due. The future never completes.
    ///
    /// Each such future writes one batch at a time. If you drop it while the store writes, the batch is written again
    /// later. If you keep it without polling it, a flush waits for its batch.
    pub fn run(&self) -> impl Future<Output = ()> + use<K, V> {
        let queue = self.clone();
        async move { queue.write_batches(None).await }
    }

    /// Writes all earlier changes without waiting for their interval. It works with and without [`run`](Self::run).
    ///
    /// Returns `true` when the store has confirmed each pending change, or a later change of the same key. Returns
    /// `false` if the queue has given up any change during the flush. Changes that were given up before it only count
    /// in [`WriteStats::abandoned`]. Dropping the future loses no change.
    #[must_use = "says whether all changes were written"]
    pub async fn flush(&self) -> bool {
        let before = self.stats();
        self.write_batches(Some(before.accepted)).await;
        self.stats().abandoned == before.abandoned
    }

    /// Returns counts of the changes so far.
    pub fn stats(&self) -> WriteStats {
        self.0.queue.lock().stats()
    }

    fn push(&self, key: K, value: Option<V>) -> Result<(), QueueFull<K, V>> {
        let is_due_earlier = self.0.queue.lock().push(key, value)?;
        if is_due_earlier {
            self.0.writers.wake_all();
        }
        Ok(())
    }

    async fn write_batches(&self, flush: Option<u64>) {
        let waiter = self.0.writers.add();
        let register = || {
            poll_fn(|context| {
                waiter.register(context.waker());
                Poll::Ready(())
            })
        };
        loop {
            register().await;
            let next = self.0.queue.lock().next(flush);
            match next {
                Next::Flushed => return,
                Next::Wait(None) => next_poll().await,
                Next::Wait(Some(time)) => {
                    drop(select(pin!(self.0.clock.timer(time)), next_poll()).await);
                }
                Next::Write(writes) => {
                    Batch { shared: &self.0, writes }.write().await;
                    // Waiting for its own wake lets other tasks run, also if the store is always ready.
                    register().await;
                    self.0.writers.wake_all();
                    next_poll().await;
                }
            }
        }
    }
}

/// Waits until the task is polled again.
fn next_poll() -> impl Future<Output = ()> + Unpin {
    let mut is_first = true;
    poll_fn(move |_| if mem::take(&mut is_first) { Poll::Pending } else { Poll::Ready(()) })
}

/// Changes that the store is writing. If the batch is dropped without a result, they return to the queue.
struct Batch<'a, K: Hash + Eq + Clone, V: Clone> {
    shared: &'a Shared<K, V>,
    writes: Vec<Write<K, V>>,
}

impl<K: Hash + Eq + Clone, V: Clone> Batch<'_, K, V> {
    async fn write(mut self) {
        let result = self.shared.store.write_batch(&self.writes).await;
        let writes = mem::take(&mut self.writes);
        let error = |index| result.as_ref().err()?.get(index);
        let outcome = |index| error(index).map_or(WriteOutcome::Written, |_| WriteOutcome::Failed);
        let abandoned = self.shared.queue.lock().complete(&writes, outcome);
        for (index, error) in abandoned.into_iter().filter_map(|index| Some((index, error(index)?)))
        {
            let Write { key, value, attempt } = &writes[index];
            let event = CacheEvent::WriteAbandoned {
                key,
                value: value.as_ref(),
                attempts: *attempt,
                error: &**error,
            };
            self.shared.observer.notify(|observe| observe(&event));
        }
    }
}

impl<K: Hash + Eq + Clone, V: Clone> Drop for Batch<'_, K, V> {
    fn drop(&mut self) {
        if !self.writes.is_empty() {
            self.shared.queue.lock().complete(&self.writes, |_| WriteOutcome::Canceled);
            self.shared.writers.wake_all();
        }
    }
}

impl<K, V> Drop for Shared<K, V> {
    fn drop(&mut self) {
        let changes = self.queue.get_mut().stats().pending;
        if changes > 0 {
            self.observer.notify(|observe| observe(&CacheEvent::WritesLost { changes }));
        }
    }
}

impl<K, V> Clone for WriteBehind<K, V> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K, V> fmt::Debug for WriteBehind<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stats = self.0.queue.lock().stats();
        f.debug_tuple("WriteBehind").field(&stats).finish()
    }
}

impl<K: Sync + 'static, V: Sync + 'static> WriteBehindBuilder<K, V> {
    /// Builds the queue in front of `store`.
    ///
    /// # Errors
    ///
    /// Returns an error if `batch_size` or `max_attempts` is 0, if `capacity` is less than `batch_size`, or if
    /// `backoff` is more than `max_backoff`.
    pub fn build(self, store: impl Store<K, V>) -> Result<WriteBehind<K, V>, ConfigError> {
        self.options.check()?;
        Ok(WriteBehind(Arc::new(Shared {
            clock: self.options.clock.clone(),
            queue: Mutex::new(Queue::new(self.options)),
            writers: Wakers::default(),
            store: Box::new(store),
            observer: self.observer,
        })))
    }
}
