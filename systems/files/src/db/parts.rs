//! Queries on the `parts` table, which lists the chunks that make up a file's content. Copies and
//! restored versions of a file share these rows.

use std::ops::Range;

use common::db::{self, Db, FromRow, Row, sql};

use super::chunks::Chunk;
use super::{Result, TreeTx};
use crate::hash::Hash;
use crate::ids::{ContentId, Owner};

/// A chunk, and its byte range in a file.
pub(crate) struct Part {
    pub(crate) range: Range<u64>,
    pub(crate) chunk: Chunk,
}

impl FromRow for Part {
    fn from_row(row: &Row) -> Result<Self> {
        let chunk = Chunk::from_row(row)?;
        let stop: u64 = row.get("stop")?;
        Ok(Self { range: stop.saturating_sub(chunk.size)..stop, chunk })
    }
}

/// Stores a content's parts, each given as a chunk's hash and the offset after its last byte.
/// Returns the number of new rows.
pub(crate) async fn insert(
    tx: &mut TreeTx,
    content: &ContentId,
    parts: &[(&Hash, u64)],
) -> Result<u64> {
    let rows = db::rows(parts.iter().map(|&(chunk, stop)| (&tx.owner, content, stop, chunk)));
    tx.execute(sql!(
        "insert into parts(owner, content, stop, chunk) values :rows on conflict do nothing",
        rows
    ))
    .await
}

pub(crate) async fn exists(tx: &mut TreeTx, content: &ContentId) -> Result<bool> {
    tx.one(sql!(
        "select exists(select 1 from parts where owner = :owner and content = :content)",
        content
    ))
    .await
}

/// Deletes the parts of each content in `contents`, unless a file version still uses that content.
/// Returns the chunk hash of each deleted row.
pub(crate) async fn delete_unused(
    tx: &mut TreeTx,
    contents: impl Iterator<Item = &ContentId>,
) -> Result<Vec<Hash>> {
    tx.all(sql!(
        "delete from parts where owner = :owner and content in :contents and not exists(
             select 1 from versions
             where versions.owner = :owner and versions.content = parts.content)
         returning chunk",
        contents = db::list(contents)
    ))
    .await
}

/// Returns up to 32 parts of a file's content that overlap `range`, starting with the part that
/// contains the byte `range.start`.
pub(crate) async fn page(
    db: &Db,
    owner: &Owner,
    content: &ContentId,
    range: &Range<u64>,
) -> Result<Vec<Part>> {
    db.all(sql!(
        "select stop, hash, size, object, inline from
             (select stop, chunk from parts
              where owner = :owner and content = :content and stop > :start
              order by stop limit 32) as page
         join chunks on owner = :owner and hash = chunk where stop - size < :end order by stop",
        owner,
        content,
        start = range.start,
        end = range.end
    ))
    .await
}
