//! Idempotency keys: a client that repeats a request gets the result of the first one.

use std::sync::atomic::{AtomicU8, Ordering};

use crate::db::{Db, DbError, Sql, Tx, sql};

/// The shortest time for which a key is remembered, in milliseconds.
const MEMORY: i64 = 7 * 24 * 3600 * 1000;

/// Counts new keys. Each 256th key removes some old ones.
static ADDED: AtomicU8 = AtomicU8::new(0);

/// The result of [`claim_idempotency_key`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Key {
    /// The account has not used the key before.
    New,
    /// The account has used the key for this result.
    Used(String),
}

/// Remembers the key of an account for a week, together with `result`, such as the id of a new post. Call
/// it in the same transaction as the effect that must happen only once.
///
/// # Errors
///
/// Returns an error if the database is not available.
pub async fn claim_idempotency_key(
    tx: &mut Tx,
    account: &str,
    key: &str,
    result: &str,
) -> Result<Key, DbError> {
    let insert = sql!(
        "insert into idempotency_keys(account, key, result, at) values (:account, :key, :result, now_ms())
         on conflict do nothing",
        account,
        key,
        result
    );
    if tx.execute(insert).await? == 0 {
        return tx.one(select_result(account, key)).await.map(Key::Used);
    }

    if ADDED.fetch_add(1, Ordering::Relaxed) == u8::MAX {
        // Only the oldest keys, so that a clock that jumps ahead does not remove all keys together.
        let delete = sql!(
            "delete from idempotency_keys where (account, key) in (
                 select account, key from idempotency_keys where at < now_ms() - :memory order by at limit 512
             )",
            memory = MEMORY
        );
        tx.execute(delete).await?;
    }
    Ok(Key::New)
}

/// Returns the result that [`claim_idempotency_key`] has stored. Call it before you reject a request, because
/// its first copy may have succeeded.
///
/// # Errors
///
/// Returns an error if the database is not available.
pub async fn first_result(db: &Db, account: &str, key: &str) -> Result<Option<String>, DbError> {
    db.optional(select_result(account, key)).await
}

fn select_result(account: &str, key: &str) -> Sql {
    sql!(
        "select result from idempotency_keys where account = :account and key = :key",
        account,
        key
    )
}
