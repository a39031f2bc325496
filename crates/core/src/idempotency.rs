//! The interface between `IdempotencyLayer` and the place where it keeps responses. It is in this crate, so that
//! the crates for tower and for Redis do not need each other.

use std::pin::Pin;

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The place where an `IdempotencyLayer` keeps its responses: the `IdempotencyTable` of `voussoir::tower`, the
/// `SharedIdempotencyTable` of `voussoir::redis`, or your own.
///
/// A store holds one record for each client and key, and never looks into it. It must not drop a record before the
/// time that it promises, because the request would then run again.
pub trait IdempotencyStore: Send + Sync + 'static {
    /// Returns the record of a key. If there is none, grants the key to one caller at a time.
    ///
    /// `client` and `key` are hashes of 40 hexadecimal digits. The record will have at most `size` bytes.
    /// If the future is dropped, the key must become free again.
    fn claim<'a>(&'a self, client: &'a str, key: &'a str, size: usize) -> BoxFuture<'a, Claim>;
}

/// The answer of an [`IdempotencyStore`].
#[expect(missing_debug_implementations, reason = "records hold the responses of clients")]
#[non_exhaustive]
pub enum Claim {
    /// The caller runs the request, and passes its record to this function. Dropping the function frees the key.
    Granted(Box<dyn FnOnce(Vec<u8>) -> BoxFuture<'static, ()> + Send>),
    /// Another caller runs the request. This caller asks again soon.
    Running,
    /// The request has ended with this record.
    Stored(Vec<u8>),
    /// The store is full or does not answer. The request must not run.
    Unavailable,
}
