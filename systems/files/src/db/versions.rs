//! One row for each version of a file or folder, with the path that it had then. This table is both
//! the history and the change log from which devices sync.
//!
//! A move adds a row for each new path, and then a deletion record for each old path, in the
//! opposite order. The `as_of` column of each new row has the number of its deletion record.

use common::db::{self, Db, sql};

use super::{Result, TreeTx};
use crate::entry::Entry;
use crate::hash::Hash;
use crate::ids::{FileId, Owner, Version};
use crate::path::FilePath;

/// The maximum number of versions that [`after`] returns.
const PAGE: usize = 100;

pub(crate) async fn get(db: &Db, owner: &Owner, version: Version) -> Result<Option<Entry>> {
    db.optional(select(owner, version)).await
}

/// Like [`get`], within a transaction.
pub(crate) async fn get_locked(tx: &mut TreeTx, version: Version) -> Result<Option<Entry>> {
    let select = select(&tx.owner, version);
    tx.optional(select).await
}

fn select(owner: &Owner, version: Version) -> db::Sql {
    let text = concat!(
        "select",
        version_columns!(),
        "from versions where owner = :owner and seq = :version"
    );
    sql!(text, owner, version)
}

pub(crate) async fn get_all(tx: &mut TreeTx, versions: &[Version]) -> Result<Vec<Entry>> {
    let select = concat!(
        "select",
        version_columns!(),
        "from versions where owner = :owner and seq in :versions"
    );
    tx.all(sql!(select, versions = db::list(versions))).await
}

/// Returns the number and the time of the newest remaining version up to `version`. The newest
/// purged deletion record counts as remaining.
pub(crate) async fn newest_up_to(
    db: &Db,
    owner: &Owner,
    version: Version,
) -> Result<(Version, i64)> {
    let select = sql!(
        "select seq, at from (select seq, at from versions where owner = :owner and seq <= :version
             order by seq desc limit 1) as newest
         union all select floor, floor_at from owners where owner = :owner and floor <= :version
         order by seq desc limit 1",
        owner,
        version
    );
    Ok(db.optional(select).await?.unwrap_or_default())
}

/// Returns a page of the owner's versions that are newer than `version`, oldest first.
pub(crate) async fn after(db: &Db, owner: &Owner, version: Version) -> Result<Vec<Entry>> {
    db.all(sql!(
        concat!(
            "select",
            version_columns!(),
            "from versions where owner = :owner and seq > :version order by seq limit :page"
        ),
        owner,
        version,
        page = PAGE
    ))
    .await
}

/// Returns the latest row of a file or folder, which may be a record of a deletion.
pub(crate) async fn latest(tx: &mut TreeTx, file: FileId) -> Result<Option<Entry>> {
    let select = concat!(
        "select",
        version_columns!(),
        "from versions where owner = :owner and file = :file order by seq desc limit 1"
    );
    tx.optional(sql!(select, file)).await
}

/// Returns the last version up to `as_of` in which a file or folder existed.
pub(crate) async fn state_at(
    tx: &mut TreeTx,
    file: FileId,
    as_of: Version,
) -> Result<Option<Entry>> {
    let select = concat!(
        "select",
        version_columns!(),
        "from versions where owner = :owner and file = :file and seq <= :as_of
             and kind in ('file', 'folder')
         order by seq desc limit 1"
    );
    tx.optional(sql!(select, file, as_of)).await
}

/// Returns the version that the tree had just before the deletion that wrote the record `deletion`.
pub(crate) async fn before_deletion(tx: &mut TreeTx, deletion: Version) -> Result<Version> {
    tx.one(sql!("select as_of from versions where owner = :owner and seq = :deletion", deletion))
        .await
}

pub(crate) async fn insert(tx: &mut TreeTx, entries: &[Entry]) -> Result<()> {
    let insert = insertion(&tx.owner, entries);
    tx.execute(insert).await.map(drop)
}

pub(super) fn insertion(owner: &Owner, entries: &[Entry]) -> db::Sql {
    let rows = db::rows(entries.iter().map(|entry| {
        let Entry { version, file, path, kind, content, size, modified, at, .. } = entry;
        (owner, version, file, path, kind, content, size, modified, at)
    }));
    sql!(
        "insert into versions(owner, seq, file, path, kind, content, size, modified, at)
         values :rows",
        rows
    )
}

/// Returns the former path of a file, if a move has created this version.
pub(crate) async fn moved_from(tx: &mut TreeTx, version: Version) -> Result<Option<FilePath>> {
    tx.optional(sql!(
        "select path from versions where owner = :owner
             and seq = (select as_of from versions where owner = :owner and seq = :version)",
        version
    ))
    .await
}

/// Returns whether anything had this path after `version`, and before this transaction.
pub(crate) async fn was_used_since(
    tx: &mut TreeTx,
    path: &FilePath,
    version: Version,
) -> Result<bool> {
    let select = sql!(
        "select count(*) from versions
         where owner = :owner and seq > :version and seq <= :base and path = :path",
        path,
        version,
        base = tx.base_version()
    );
    tx.one(select).await
}

/// Gives all versions of one file to another.
pub(crate) async fn reassign(tx: &mut TreeTx, from: FileId, to: FileId) -> Result<()> {
    let update =
        sql!("update versions set file = :to where owner = :owner and file = :from", from, to);
    tx.execute(update).await.map(drop)
}

/// Adds a version for each entry of a subtree that was just created. For a move, [`log_deleted`]
/// must add the next versions.
pub(crate) async fn log_created(tx: &mut TreeTx, path: &FilePath, is_move: bool) -> Result<()> {
    let insert = sql!(
        concat!(
            "insert into versions(owner, seq, file, path, kind, content, size, modified, at, as_of)
             select owner, seq, file, path, kind, content, size, modified, at,
                 coalesce(:sum - seq, 0)
             from files where",
            subtree!()
        ),
        path,
        sum = is_move.then_some(2 * tx.counters.latest.0 + 1)
    );
    tx.execute(insert).await.map(drop)
}

/// Adds a deletion record for each entry of a subtree, and returns their number. A folder's content
/// is logged before the folder itself, so that devices can apply the deletions in order.
pub(crate) async fn log_deleted(tx: &mut TreeTx, path: &FilePath) -> Result<u64> {
    let insert = sql!(
        concat!(
            "insert into versions(owner, seq, file, path, kind, content, size, modified, at, as_of)
             select owner, :latest + row_number() over (order by path desc),
                 file, path, 'deleted', '', 0, :now, :now, :as_of
             from files where",
            subtree!()
        ),
        path,
        latest = tx.counters.latest,
        as_of = tx.base_version()
    );
    tx.execute(insert).await
}

pub(crate) async fn delete(tx: &mut TreeTx, versions: &[Version]) -> Result<Vec<Entry>> {
    tx.all(sql!(
        concat!(
            "delete from versions where owner = :owner and seq in :versions returning",
            version_columns!()
        ),
        versions = db::list(versions)
    ))
    .await
}

/// Notes in the earlier versions at the path of a `purged` one that they had ended by then.
/// Otherwise, the last of them would seem to have lasted until the next version that remains.
pub(crate) async fn end_before(tx: &mut TreeTx, purged: &Entry) -> Result<()> {
    let Entry { file, path, version, .. } = purged;
    let update = sql!(
        "update versions set ended = :version
         where owner = :owner and file = :file and seq < :version and path = :path
             and (ended is null or ended > :version)",
        file,
        path,
        version
    );
    tx.execute(update).await.map(drop)
}

/// Returns the versions that use a chunk.
pub(crate) async fn using(
    db: &Db,
    owner: &Owner,
    chunk: &Hash,
) -> Result<Vec<(FilePath, Version)>> {
    db.all(sql!(
        "select path, seq from versions
         where owner = :owner
             and content in (select content from parts where owner = :owner and chunk = :chunk)",
        owner,
        chunk
    ))
    .await
}
