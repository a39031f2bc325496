//! Idempotency keys: a client that repeats a request gets the result of the first one.

use std::sync::atomic::{AtomicU8, Ordering};

use crate::db::{Db, DbError, Sql, Tx, sql};

/// The minimum time for which a key is remembered, in milliseconds.
const MEMORY: i64 = 7 * 24 * 3600 * 1000;

/// A wrapping count of new keys. Every 256th new key triggers the deletion of some expired ones.
static ADDED: AtomicU8 = AtomicU8::new(0);

/// The result of [`claim_idempotency_key`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Key {
    /// The account has not used the key before.
    New,
    /// The account has already used the key. Contains the result that was stored then.
    Used(String),
}

/// Stores an account's idempotency key for at least a week, together with `result`, such as the id
/// of a new post. Call it in the same transaction as the effect that must happen only once.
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
        "insert into idempotency_keys(account, key, result, at)
         values (:account, :key, :result, now_ms())
         on conflict do nothing",
        account,
        key,
        result
    );
    if tx.execute(insert).await? == 0 {
        return tx.one(select_result(account, key)).await.map(Key::Used);
    }

    if ADDED.fetch_add(1, Ordering::Relaxed) == u8::MAX {
        // Delete only the 512 oldest expired keys, so that a clock that jumps ahead does not wipe
        // out all keys at once.
        let delete = sql!(
            "delete from idempotency_keys where (account, key) in (
                 select account, key from idempotency_keys
                 where at < now_ms() - :memory order by at limit 512
             )",
            memory = MEMORY
        );
        tx.execute(delete).await?;
    }
    Ok(Key::New)
}

/// Returns the result that [`claim_idempotency_key`] has stored for a key. Call this function
/// before you reject a request, because the request may be a retry of one that has succeeded.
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
