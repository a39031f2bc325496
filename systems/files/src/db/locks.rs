//! The locks of WebDAV. They are in the database, so that all nodes see them.

use common::db::{self, Db, Sql, sql};

use super::{Result, TreeTx};
use crate::ids::{LockToken, Owner};
use crate::lock::Lock;
use crate::path::FilePath;

db::from_row!(Lock { token, path, is_shared, is_deep, holder, timeout });

/// Builds the query for an owner's active locks. It ignores locks that expire more than an hour
/// from now, because those can only have been created while the clock was wrong.
pub(super) fn select(owner: &Owner) -> Sql {
    sql!(
        "select token, path, shared as is_shared, deep as is_deep, holder,
             greatest(expires - now_ms(), 0) as timeout
         from locks where owner = :owner and expires - now_ms() between 1 and 3600000",
        owner
    )
}

pub(crate) async fn list(db: &Db, owner: &Owner) -> Result<Vec<Lock>> {
    db.all(select(owner)).await
}

/// Creates a lock, or restarts its timeout. Also removes expired locks.
pub(crate) async fn upsert(tx: &mut TreeTx, lock: &Lock) -> Result<()> {
    let valid = db::list(tx.locks.iter().map(|lock| &lock.token));
    tx.execute(sql!("delete from locks where owner = :owner and token not in :valid", valid))
        .await?;

    let Lock { token, path, is_shared, is_deep, holder, timeout } = lock;
    let expires = tx.now + common::time::millis(*timeout);
    tx.counters.locks_until = tx.counters.locks_until.max(expires);

    let upsert = sql!(
        "insert into locks(owner, token, path, shared, deep, holder, expires)
         values (:owner, :token, :path, :is_shared, :is_deep, :holder, :expires)
         on conflict(owner, token) do update set expires = excluded.expires",
        token,
        path,
        is_shared,
        is_deep,
        holder,
        expires
    );
    tx.execute(upsert).await.map(drop)
}

pub(crate) async fn delete(tx: &mut TreeTx, token: &LockToken) -> Result<()> {
    let delete = sql!("delete from locks where owner = :owner and token = :token", token);
    tx.execute(delete).await.map(drop)
}

pub(crate) async fn delete_subtree(tx: &mut TreeTx, path: &FilePath) -> Result<()> {
    tx.execute(sql!(concat!("delete from locks where", subtree!()), path)).await.map(drop)
}
