//! Idempotency keys: a client that repeats a request gets the result of the first one.

use std::sync::atomic::{AtomicU8, Ordering};

use super::clock::timed_in;
use crate::db::Tx;

/// The shortest time for which a key is remembered, in milliseconds.
const MEMORY: i64 = 7 * 24 * 3600 * 1000;

/// Counts new keys. Each 256th key removes some old ones.
static ADDED: AtomicU8 = AtomicU8::new(0);

/// The answer of [`first_time`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Key {
    /// The account has not used the key before.
    New,
    /// The account has used the key for this result.
    Used(String),
}

/// Remembers the key of an account for a week, together with `result`, such as the id of a new post. Call
/// it in the same [write](crate::Store::write) as the effect that must happen only once.
///
/// # Errors
///
/// Returns an error if the database is not available.
pub async fn first_time(
    connection: &mut Tx,
    account: &str,
    key: &str,
    result: &str,
) -> sqlx::Result<Key> {
    let insert = "insert into idempotency_keys(account, key, result, at) values ($1, $2, $3, NOW) \
                  on conflict do nothing";
    let insert = timed_in(connection, insert).bind(account).bind(key).bind(result);
    if insert.execute(&mut *connection).await?.rows_affected() == 0 {
        let first = first_result(connection, account, key).await?;
        return first.map(Key::Used).ok_or(sqlx::Error::RowNotFound);
    }
    if ADDED.fetch_add(1, Ordering::Relaxed) == u8::MAX {
        // Only the oldest keys, so that a clock that jumps ahead does not remove all keys at once.
        let delete = "delete from idempotency_keys where (account, key) in \
                      (select account, key from idempotency_keys where at < NOW - $1 order by at limit 512)";
        timed_in(connection, delete).bind(MEMORY).execute(connection).await?;
    }
    Ok(Key::New)
}

/// Returns the result that [`first_time`] has remembered. Ask before you refuse a request, because its first
/// copy may have succeeded.
///
/// # Errors
///
/// Returns an error if the database is not available.
pub async fn first_result(
    connection: impl sqlx::AnyExecutor<'_>,
    account: &str,
    key: &str,
) -> sqlx::Result<Option<String>> {
    let select = "select result from idempotency_keys where account = $1 and key = $2";
    sqlx::query_scalar(select).bind(account).bind(key).fetch_optional(connection).await
}
