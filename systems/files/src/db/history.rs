//! The queries that find versions by where their files are now, or would be restored.

use common::db::{self, Db, sql};

use super::trash::Trashed;
use super::{Result, TreeTx};
use crate::entry::{Entry, HistoryItem, Kind};
use crate::ids::{FileId, Owner, Version};
use crate::path::FilePath;
use crate::quota::{PATH_STEP, ROW};

/// The maximum number of versions that [`before`] and [`purgeable`] return.
const PAGE: usize = 100;

/// The file or folder whose history is meant. A folder's history includes that of its content,
/// deleted or not, but nothing of other entries that have had the same path.
pub(crate) struct Scope {
    pub(crate) file: FileId,
    /// Where it is now, or where it would be restored.
    pub(crate) path: FilePath,
    /// `File` or `Folder` if it exists, and `Deleted` otherwise.
    pub(crate) kind: Kind,
}

impl From<Entry> for Scope {
    fn from(Entry { file, path, kind, .. }: Entry) -> Self {
        Self { file, path, kind }
    }
}

impl From<Trashed> for Scope {
    fn from(Trashed { file, path, .. }: Trashed) -> Self {
        Self { file, path, kind: Kind::Deleted }
    }
}

/// Expands to the path that the file with this id has now, or at which it would be restored.
macro_rules! current_path {
    ($file:literal) => {
        concat!(
            " coalesce((select path from trash where owner = :owner and file = ",
            $file,
            "), (select path from versions where owner = :owner and file = ",
            $file,
            " and kind in ('file', 'folder') order by seq desc limit 1)) "
        )
    };
}

/// Expands to a query for the history items of the versions that match a condition.
macro_rules! select_items {
    ($($condition:expr),+) => {
        concat!(
            "select",
            version_columns!(),
            ",",
            current_path!("page.file"),
            "as current_path,
             case when kind = 'deleted'
                 then (select count(*) from trash
                     where owner = :owner and file = page.file and as_of = page.as_of)
                 else (select count(*) from files
                     where owner = :owner and path = page.path and seq = page.seq)
             end as is_latest,
             (select path from versions
                 where page.kind <> 'deleted' and owner = :owner and seq = page.as_of
             ) as moved_from,
             (select path from versions
                 where page.kind = 'deleted' and owner = :owner and file = page.file
                     and seq > page.as_of and seq < page.seq and as_of = page.seq
             ) as moved_to
             from (select * from versions where owner = :owner and ",
            $($condition,)+
            " order by seq desc limit :page) as page order by seq desc"
        )
    };
}

/// Returns a page of the versions in `scope` that are older than `version`, newest first.
pub(crate) async fn before(
    db: &Db,
    owner: &Owner,
    Scope { file, path, kind }: &Scope,
    version: Version,
) -> Result<Vec<HistoryItem>> {
    let select = match kind {
        // Leave out the deletion records of the paths that the file has left. They are newer than
        // its version at the next path, so the file would look deleted.
        Kind::File => sql!(
            select_items!(
                "file = :file and seq < :version and (kind <> 'deleted' or path = :path
                     or path = (select path from versions as earlier
                         where owner = :owner and file = :file and seq < versions.seq
                             and kind = 'file'
                         order by seq desc limit 1))"
            ),
            path,
            file
        ),
        _ if path.is_root() => sql!(select_items!("seq < :version")),
        // `+ 0` keeps the database from walking through all of the owner's versions in order.
        _ => sql!(
            select_items!(
                "seq in array(select seq from versions
                     where owner = :owner and seq + 0 < :version and file in array(
                         select :folder
                         union all select file from files where :is_present = 1 and",
                subtree!(),
                "union all select file from (",
                deleted_content!(),
                ") as deleted) order by seq + 0 desc limit :page)"
            ),
            path,
            folder = file,
            is_present = *kind != Kind::Deleted
        ),
    };
    db.all(select.bind("owner", owner).bind("version", &version).bind("page", &PAGE)).await
}

/// Returns the path that a file or folder has now, or at which it would be restored.
pub(crate) async fn current_path(db: &Db, owner: &Owner, file: FileId) -> Result<Option<FilePath>> {
    let select = concat!("select coalesce(", current_path!(":file"), ", '')");
    let path: FilePath = db.one(sql!(select, owner, file)).await?;
    Ok(Some(path).filter(|path| !path.is_root()))
}

/// Returns a page of the entries at or below `path`, deleted or not, which begins after the last
/// item of the previous page.
pub(crate) async fn entries_below(
    db: &Db,
    owner: &Owner,
    path: &FilePath,
    (first, after): &(FilePath, FileId),
) -> Result<Vec<(FilePath, FileId)>> {
    db.all(sql!(
        concat!(
            "select path, file from (select path, file from files where",
            subtree!(":first"),
            "and (path > :first or file > :after) order by path limit :page) as present
             union all
             select path, file from (select path, file from trash where",
            subtree!(":first"),
            "and (path > :first or file > :after) order by path, file limit :page) as deleted
             order by path, file limit :page"
        ),
        owner,
        path,
        first,
        after,
        page = super::files::PAGE
    ))
    .await
}

/// Returns those of `files` that are in `scope`. They must all be at or below its path.
pub(crate) async fn members(
    db: &Db,
    owner: &Owner,
    Scope { file, path, kind }: &Scope,
    files: impl Iterator<Item = FileId>,
) -> Result<Vec<FileId>> {
    // The way up from each entry ends at an entry that exists, or at a deleted one with this path.
    db.all(sql!(
        "with recursive candidates(member, file) as (values :rows),
         above(member, file) as (
             select member, file from candidates
             union all
             select member, (select folder from trash
                 where owner = :owner and file = above.file and path <> :path)
             from above where file is not null)
         select member from above
         where file = :file or :is_present = 1 and file is not null
             and (select file from trash where owner = :owner and file = above.file) is null",
        owner,
        file,
        path,
        is_present = *kind != Kind::Deleted,
        rows = db::rows(files.map(|file| (file, file)))
    ))
    .await
}

/// Returns a page of the versions of `files` that are not current, with each file's oldest first.
/// Each version comes with a flag that says whether it has more than `many` chunks.
pub(crate) async fn purgeable(
    tx: &mut TreeTx,
    files: &[FileId],
    only: Option<Version>,
    many: usize,
) -> Result<Vec<(Version, bool)>> {
    tx.all(sql!(
        "select seq, coalesce((select 1 from parts
             where parts.owner = :owner and parts.content = versions.content
             limit 1 offset :many), 0)
         from versions where owner = :owner and file in :files and seq + 0 = coalesce(:only, seq)
             and seq <> coalesce(
                 (select seq from files where owner = :owner and path = versions.path), 0)
         order by file, seq limit :page",
        files = db::list(files),
        many,
        only,
        page = PAGE
    ))
    .await
}

/// A folder at an earlier time.
pub(crate) struct PastFolder<'a> {
    pub(crate) folder: FileId,
    /// The path that the folder has now, or at which it would be restored.
    pub(crate) path: &'a FilePath,
    /// The path that the folder had at that time.
    pub(crate) former_path: &'a FilePath,
    pub(crate) as_of: Version,
    /// Whether the user is undoing the deletion that followed `as_of`. Its entries then count even
    /// if they came into the folder later, with a subfolder that was moved.
    pub(crate) is_undo: bool,
}

/// Returns up to `limit` of the deleted entries that a folder had, as their versions of that time,
/// with the bytes of quota that restoring each would take. Folders come before their content. Of
/// several entries with the same path, the one that was deleted first comes first.
///
/// An entry that only passed through the folder later is not among them, and neither is a file
/// whose name another entry of its folder has taken.
pub(crate) async fn missing(
    tx: &mut TreeTx,
    &PastFolder { folder, path, former_path, as_of, is_undo }: &PastFolder<'_>,
    limit: usize,
) -> Result<Vec<(Version, u64)>> {
    tx.all(sql!(
        concat!(
            "select old.seq, (1 + octet_length(trashed.path) / :step) * :row
             from (select * from trash where owner = :owner and as_of >= :as_of and file in array(",
            deleted_content!(),
            ")) as trashed cross join versions as old
             where old.owner = :owner and old.seq = (select seq from versions
                     where owner = :owner and file = trashed.file and seq <= :as_of
                         and kind in ('file', 'folder')
                     order by seq desc limit 1)
                 and (select seq from versions
                     where owner = :owner and file = trashed.file and seq > old.seq
                         and seq <= :as_of and kind = 'deleted' and path = old.path
                     limit 1) is null
                 and (trashed.kind = 'folder'
                     or (select seq from files where owner = :owner and path = trashed.path) is null
                     or (select file from trash
                         where owner = :owner and file = trashed.folder) is not null)
                 and (:is_undo = 1 and trashed.as_of = :as_of
                     or strpos(old.path || '/', :former_path || '/') = 1)
             order by trashed.path, trashed.as_of limit :limit"
        ),
        folder,
        path,
        former_path,
        as_of,
        is_undo,
        limit,
        step = PATH_STEP,
        row = ROW
    ))
    .await
}
