//! The locks of WebDAV. They are in the database, so that all nodes see them.

use std::time::Duration;

use common::Store;
use sqlx::FromRow;
use sqlx::any::AnyRow;

use super::write::{Write, query, rows};
use crate::error::{Error, Result};
use crate::path::FilePath;

pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(600);

/// Each request of a person reads all locks of that person.
const MAX_LOCKS: usize = 256;

/// Selects the locks that hold at the time `NOW`. A lock from the far future was made while the clock was wrong.
const HOLDS: &str = "expires - NOW between 1 and 3600000";

#[derive(Clone, Debug, Default)]
pub(crate) struct Lock {
    pub(crate) token: String,
    pub(crate) path: FilePath,
    pub(crate) shared: bool,
    pub(crate) deep: bool,
    pub(crate) holder: String,
    /// The remaining time.
    pub(crate) timeout: Duration,
}

impl Lock {
    pub(crate) fn covers(&self, path: &FilePath) -> bool {
        self.path == *path || self.deep && self.path.contains(path)
    }

    /// Returns whether the lock covers a path or, with `deep`, something below it.
    pub(crate) fn touches(&self, path: &FilePath, deep: bool) -> bool {
        self.covers(path) || deep && path.contains(&self.path)
    }
}

impl FromRow<'_, AnyRow> for Lock {
    fn from_row(row: &AnyRow) -> sqlx::Result<Self> {
        let (token, path, shared, deep, holder, left) = <(_, _, i64, i64, _, i64)>::from_row(row)?;
        let (path, timeout) = (FilePath::stored(path), Duration::from_millis(left.cast_unsigned()));
        Ok(Self { token, path, shared: shared == 1, deep: deep == 1, holder, timeout })
    }
}

impl Write<'_> {
    /// Adds a lock. A path that does not exist becomes an empty file, as RFC 4918 demands.
    pub(crate) async fn lock(&mut self, new: Lock) -> Result<()> {
        let expired =
            format!("delete from locks where owner = $1 and not {HOLDS}").replace("NOW", "$2");
        self.execute(self.query(&expired).bind(self.now)).await?;
        let locks: Vec<Lock> = self.rows(self.query(&select("$2")).bind(self.now)).await?;
        if locks.iter().any(|old| old.touches(&new.path, new.deep) && !(old.shared && new.shared)) {
            return Err(Error::Locked);
        }
        if locks.len() >= MAX_LOCKS {
            return Err(Error::TooLarge { field: "locks", limit: MAX_LOCKS, unit: "locks" });
        }
        if self.get(&new.path).await?.is_none() {
            let empty = self.add_content(&[]).await?;
            self.save(&new.path, empty, None).await?;
        }
        let insert = self.query(
            "insert into locks(owner, token, path, shared, deep, holder, expires) \
             values ($1, $2, $3, $4, $5, $6, $7)",
        );
        let insert = insert.bind(new.token).bind(new.path.as_str());
        let insert = insert.bind(i64::from(new.shared)).bind(i64::from(new.deep)).bind(new.holder);
        self.execute(insert.bind(self.now + common::time::millis(new.timeout))).await.map(drop)
    }

    /// Lets a lock end after `timeout`. Zero ends it at once.
    pub(crate) async fn set_timeout(&mut self, token: &str, timeout: Duration) -> Result<()> {
        let update = self.query("update locks set expires = $3 where owner = $1 and token = $2");
        let expires = if timeout.is_zero() { 0 } else { self.now + common::time::millis(timeout) };
        match self.execute(update.bind(token).bind(expires)).await? {
            0 => Err(Error::Changed),
            _ => Ok(()),
        }
    }
}

pub(crate) async fn all(store: &Store, owner: &str) -> Result<Vec<Lock>> {
    rows(store, query(&select(store.now_sql()), owner)).await
}

fn select(now: &str) -> String {
    format!("select token, path, shared, deep, holder, expires - NOW from locks where owner = $1 and {HOLDS}")
        .replace("NOW", now)
}
