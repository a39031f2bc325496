//! A limit for the bytes that each account stores.
//!
//! Call `charge` and `release` in the same transaction that adds or deletes an object's row. The
//! usage then always matches these rows, on all nodes and even after a crash.
//!
//! ```no_run
//! # async fn example(db: common::db::Db) -> Result<(), common::Problem> {
//! use common::quota::Quota;
//!
//! let quota = Quota::new(1_000_000_000);
//!
//! let mut tx = db.begin().await?;
//! quota.charge(&mut tx, "ada", 25_000).await?;
//! // Insert the row of the upload here.
//! tx.commit().await?;
//! # Ok(()) }
//! ```

use http::StatusCode;

use crate::Problem;
use crate::db::{Db, DbError, Schema, Tx, sql};

/// The table that this module needs. Add it to your system's schema.
pub const SCHEMA: Schema = Schema::new(
    "quota",
    &["create table storage_usage(account text primary key, bytes bigint not null)"],
);

/// The minimum size that is charged for an object. Even an empty file takes up a disk block and a
/// database row.
pub const MIN_SIZE: u64 = 4096;

/// A limit on the number of bytes that each account can store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    limit: u64,
}

/// The reason why an object cannot be charged.
#[derive(Clone, Debug, thiserror::Error)]
pub enum QuotaError {
    /// The object does not fit. Nothing was charged.
    #[error("This exceeds the quota of {limit} bytes.")]
    Exceeded {
        /// The quota in bytes.
        limit: u64,
    },
    /// The database has returned an error, or is not available.
    #[error(transparent)]
    Db(#[from] DbError),
}

// Apart from `QuotaError::Exceeded`, each method fails only if the database does.
#[allow(clippy::missing_errors_doc)]
impl Quota {
    /// Creates a quota of `limit` bytes, capped at 2^61. An account that already stores more can
    /// delete objects, but cannot add any.
    pub fn new(limit: u64) -> Self {
        Self { limit: limit.min(1 << 61) }
    }

    /// Returns the bytes that an account uses.
    pub async fn used(self, db: &Db, account: &str) -> Result<u64, DbError> {
        let select = sql!("select bytes from storage_usage where account = :account", account);
        Ok(db.optional(select).await?.unwrap_or(0))
    }

    /// Fails if an object of `size` bytes would exceed the account's quota right now. Use this
    /// method to reject an upload before its body is read.
    pub async fn check(self, db: &Db, account: &str, size: u64) -> Result<(), QuotaError> {
        let total = self.used(db, account).await?.saturating_add(size.max(MIN_SIZE));
        if total <= self.limit { Ok(()) } else { Err(self.exceeded()) }
    }

    /// Adds an object of `size` bytes to the account's usage, counting it as at least `MIN_SIZE`.
    /// Fails without charging anything if that would exceed the quota.
    pub async fn charge(self, tx: &mut Tx, account: &str, size: u64) -> Result<(), QuotaError> {
        let size = size.max(MIN_SIZE);
        if size > self.limit {
            return Err(self.exceeded());
        }

        let add = sql!(
            "insert into storage_usage(account, bytes) values (:account, :size)
             on conflict(account) do update set bytes = storage_usage.bytes + :size
             where storage_usage.bytes + :size <= :limit",
            account,
            size,
            limit = self.limit
        );
        if tx.execute(add).await? == 1 { Ok(()) } else { Err(self.exceeded()) }
    }

    /// Undoes one [`charge`](Self::charge) of `size` bytes.
    pub async fn release(self, tx: &mut Tx, account: &str, size: u64) -> Result<(), DbError> {
        let subtract = sql!(
            "update storage_usage set bytes = greatest(0, bytes - :size) where account = :account",
            account,
            size = size.max(MIN_SIZE)
        );
        tx.execute(subtract).await.map(drop)
    }

    fn exceeded(self) -> QuotaError {
        QuotaError::Exceeded { limit: self.limit }
    }
}

impl From<QuotaError> for Problem {
    fn from(error: QuotaError) -> Self {
        match error {
            QuotaError::Exceeded { .. } => {
                Self::new(StatusCode::INSUFFICIENT_STORAGE, "quota", error.to_string())
            }
            QuotaError::Db(error) => error.into(),
        }
    }
}
