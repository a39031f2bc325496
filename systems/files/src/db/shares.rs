//! Share links. A link whose `ends` column is set is suspended, and does not work. It can be resumed
//! until the time in `ends`.

use std::time::Duration;

use common::db::{self, Db, sql};

use super::{Result, TreeTx};
use crate::entry::Entry;
use crate::ids::{FileId, LinkToken, Owner, Version};
use crate::path::FilePath;

pub(crate) struct Share {
    pub(crate) path: FilePath,
    pub(crate) token: LinkToken,
}

db::from_row!(Share { path, token });

pub(crate) async fn list(db: &Db, owner: &Owner) -> Result<Vec<Share>> {
    db.all(sql!(
        "select path, token from shares where owner = :owner and ends is null order by path",
        owner
    ))
    .await
}

/// Returns the owner and the path of an active link. Links of disabled accounts are not found, so
/// that an operator can stop abuse.
pub(crate) async fn find(db: &Db, token: &LinkToken) -> Result<Option<(Owner, FilePath)>> {
    db.optional(sql!(
        "select owner, path from shares join accounts on accounts.name = owner
         where token = :token and ends is null and disabled = 0",
        token
    ))
    .await
}

/// Returns a path's active link, or creates one with `token` if there is none.
pub(crate) async fn upsert(tx: &mut TreeTx, path: &FilePath, token: &LinkToken) -> Result<Share> {
    tx.execute(sql!(
        "delete from shares
         where owner = :owner and (ends <= :now or ends is not null and path = :path)",
        path
    ))
    .await?;

    tx.one(sql!(
        "insert into shares(owner, path, token, since) values (:owner, :path, :token, :since)
         on conflict(owner, path) do update set token = shares.token returning path, token",
        path,
        token,
        since = tx.counters.latest
    ))
    .await
}

/// Returns the path of each active link, and the latest version when that link was created.
pub(crate) async fn origins(tx: &mut TreeTx) -> Result<Vec<(FilePath, Version)>> {
    tx.all(sql!("select path, since from shares where owner = :owner and ends is null")).await
}

/// Returns whether a link, which has been at `path` after the version `since`, has shown each entry
/// before. It must have reached a deleted entry when that was deleted, and a file while it had this
/// content. A version lasts until the file's next one at the same path.
pub(crate) async fn has_shown(
    tx: &mut TreeTx,
    path: &FilePath,
    since: Version,
    entries: &[&Entry],
) -> Result<bool> {
    // `|| ''` keeps the database from walking through all files that have the same content.
    let select = sql!(
        "with restored(file, content) as (values :rows)
         select file from restored
         where (select (select count(*) from versions
                     where owner = :owner and file = restored.file and seq > :since
                         and kind = 'deleted' and as_of = trash.as_of
                         and strpos(path || '/', :path || '/') = 1)
                 from trash where owner = :owner and file = restored.file) = 0
             or content <> '' and (select seq from versions as shown
                 where owner = :owner and file = restored.file and content || '' = restored.content
                     and strpos(path || '/', :path || '/') = 1
                     and (ended is null or ended > :since)
                     and (select seq from versions
                         where owner = :owner and file = shown.file and path = shown.path
                             and seq > shown.seq and seq <= :since and kind <> 'kept'
                         limit 1) is null
                 limit 1) is null
         limit 1",
        path,
        since,
        rows = db::rows(entries.iter().map(|entry| (entry.file, &entry.content)))
    );
    Ok(tx.optional::<FileId>(select).await?.is_none())
}

pub(crate) async fn count(tx: &mut TreeTx) -> Result<usize> {
    tx.one(sql!("select count(*) from shares where owner = :owner")).await
}

/// Deletes a path's link. Returns false if it has none.
pub(crate) async fn delete(tx: &mut TreeTx, path: &FilePath) -> Result<bool> {
    let delete = sql!("delete from shares where owner = :owner and path = :path", path);
    Ok(tx.execute(delete).await? == 1)
}

pub(crate) async fn delete_subtree(tx: &mut TreeTx, path: &FilePath) -> Result<()> {
    tx.execute(sql!(concat!("delete from shares where", subtree!()), path)).await.map(drop)
}

/// Deletes each suspended link whose time has run out, or whose path has an entry again.
pub(crate) async fn delete_ended(tx: &mut TreeTx) -> Result<()> {
    let delete = sql!(
        "delete from shares where owner = :owner and ends is not null
             and (ends <= :now or exists(
                 select 1 from files where files.owner = :owner and files.path = shares.path))"
    );
    tx.execute(delete).await.map(drop)
}

/// Suspends the link of a path. Returns false if the path has no active link.
pub(crate) async fn suspend(tx: &mut TreeTx, path: &FilePath, ends: i64) -> Result<bool> {
    let update = sql!(
        "update shares set ends = :ends where owner = :owner and path = :path and ends is null",
        path,
        ends
    );
    Ok(tx.execute(update).await? == 1)
}

/// Resumes each suspended link whose path has a file again, unless the link's deadline for resuming
/// (`ends`) has passed. Also skips links whose deadline is more than `horizon` from now, because
/// they were suspended while the clock was wrong.
pub(crate) async fn resume(tx: &mut TreeTx, horizon: Duration) -> Result<()> {
    let update = sql!(
        "update shares set ends = null where owner = :owner and ends - :now between 1 and :horizon
             and exists(select 1 from files
                 where files.owner = :owner and files.path = shares.path and kind = 'file')",
        horizon
    );
    tx.execute(update).await.map(drop)
}
