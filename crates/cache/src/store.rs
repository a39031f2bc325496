//! Writes that return at once, and reach a store later in batches.
//!
//! Implement [`Store`] or [`AsyncStore`] for your database, file, or service, and pass it to a
//! [`WriteBehind`].
//!
//! # What write-behind guarantees
//!
//! * **Order**: changes of a key reach the store in the order in which they were made. Changes of
//!   different keys have no order.
//! * **At least once**: a change is retried until the store accepts it or its attempts are used up. A
//!   write may be repeated, so it must be idempotent.
//! * **No silent loss**: every change is written, replaced by a later change of its key, or reported to
//!   the observer.
//! * **Flush**: a flush ends when this is true for every change that was made before it.
//!
//! Pending changes are only in memory: they are lost if the process is killed.

mod batch;
mod behind;
mod builder;
mod change;
mod queue;

use core::future::Future;

pub use batch::{BatchError, Write};
pub use behind::WriteBehind;
pub use builder::{WriteBehindBuilder, WriteBehindConfig};
pub use change::{Change, QueueFull};
pub use queue::{FlushReport, WriteStats};

/// A store that blocks the thread.
pub trait Store<K, V> {
    /// The error of reads and writes.
    type Error;

    /// Reads the value of `key`.
    ///
    /// # Errors
    ///
    /// Returns an error if the store cannot tell whether there is a value.
    fn read(&self, key: &K) -> Result<Option<V>, Self::Error>;

    /// Writes or deletes the value of `key`.
    ///
    /// # Errors
    ///
    /// Returns an error if the change may be missing in the store.
    fn write(&self, key: &K, change: &Change<V>) -> Result<(), Self::Error>;

    /// Writes changes of different keys. By default, calls [`write`](Self::write) for each.
    ///
    /// # Errors
    ///
    /// Returns the changes that may be missing in the store.
    fn write_batch(&self, writes: &[Write<K, V>]) -> Result<(), BatchError<Self::Error>> {
        let failed = |(index, write): (usize, &Write<K, V>)| {
            self.write(write.key(), write.change()).err().map(|error| (index, error))
        };
        BatchError::from_failures(writes.iter().enumerate().filter_map(failed).collect())
    }
}

/// A store for tasks.
pub trait AsyncStore<K, V> {
    /// The error of reads and writes.
    type Error;

    /// Reads the value of `key`.
    fn read(&self, key: &K) -> impl Future<Output = Result<Option<V>, Self::Error>> + Send;

    /// Writes changes of different keys. Returns those that may be missing in the store.
    fn write_batch(
        &self,
        writes: &[Write<K, V>],
    ) -> impl Future<Output = Result<(), BatchError<Self::Error>>> + Send;
}
