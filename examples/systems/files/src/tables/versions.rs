//! The history of a tree.

use common::Store;
use common::store::Statement;

use super::contents::Content;
use super::entry::{COLUMNS, Entry, Kind};
use super::write::{SUBTREE, Write, query, rows, version_fee};
use crate::error::{Error, Result};
use crate::path::FilePath;

/// The number of versions that one read returns, and that one write purges.
const PAGE: usize = 100;

/// A version with more chunks ends a write of a purge. A whole page of them could have millions of rows.
const MANY_CHUNKS: usize = 250;

impl Write<'_> {
    /// Adds a version with the content of an earlier one.
    pub(crate) async fn restore(&mut self, path: &FilePath, version: i64) -> Result<Entry> {
        let old: Option<Entry> = self.rows(select_file(&self.owner, path, version)).await?.pop();
        let Entry { content: id, size, .. } = old.ok_or(Error::NotFound)?;
        self.add_ancestors(path).await?;
        // With its old time, the file would look older than the copies on devices.
        self.save(path, Content { id, size }, None).await
    }

    /// Removes some versions of a path and of everything below it, but no current ones. Returns their number.
    pub(crate) async fn purge(&mut self, path: &FilePath, only: Option<i64>) -> Result<usize> {
        let old = format!(
            "from versions as old where {SUBTREE} and seq between $3 and $4 and not exists( \
                select 1 from files where files.owner = $1 and files.path = old.path and files.seq = old.seq) \
             order by path, seq limit $5"
        );
        let bind = |statement: Statement, limit: usize| {
            let (first, last) = (only.unwrap_or(0), only.unwrap_or(i64::MAX));
            statement.bind(path.as_str()).bind(first).bind(last).bind((limit as u64).cast_signed())
        };
        let select = self.query(&format!(
            "select coalesce((select 1 from parts where parts.owner = $1 and parts.content = old.content \
                limit 1 offset {MANY_CHUNKS}), 0) {old}"
        ));
        let is_large: Vec<(i32,)> = self.rows(bind(select, PAGE)).await?;
        let count = is_large.iter().position(|&row| row == (1,)).map_or(PAGE, |index| index + 1);
        let delete = self.query(&format!(
            "delete from versions where owner = $1 and seq in (select seq {old}) returning {COLUMNS}, ''"
        ));
        let purged: Vec<Entry> = self.rows(bind(delete, count)).await?;
        for old in &purged {
            self.counters.used -= version_fee(&old.path);
            if old.kind == Kind::Deleted {
                self.counters.floor = self.counters.floor.max(old.version);
            }
        }
        self.release(&purged.iter().map(|old| old.content.as_str()).collect::<Vec<_>>()).await?;
        Ok(purged.len())
    }
}

pub(crate) async fn file(
    store: &Store,
    owner: &str,
    path: &FilePath,
    version: i64,
) -> Result<Option<Entry>> {
    Ok(rows(store, select_file(owner, path, version)).await?.pop())
}

/// Returns the versions of a path and of everything below it, newest first.
pub(crate) async fn before(
    store: &Store,
    owner: &str,
    path: &FilePath,
    version: i64,
) -> Result<Vec<Entry>> {
    let select = format!(
        "select {COLUMNS}, '' from versions where {SUBTREE} and seq < $3 order by seq desc limit {PAGE}"
    );
    rows(store, query(&select, owner).bind(path.as_str()).bind(version)).await
}

/// Returns the versions of the whole tree, oldest first.
pub(crate) async fn after(store: &Store, owner: &str, version: i64) -> Result<Vec<Entry>> {
    let select = format!(
        "select {COLUMNS}, '' from versions where owner = $1 and seq > $2 order by seq limit {PAGE}"
    );
    rows(store, query(&select, owner).bind(version)).await
}

fn select_file(owner: &str, path: &FilePath, version: i64) -> Statement {
    let select = format!(
        "select {COLUMNS}, '' from versions where owner = $1 and seq = $2 and path = $3 and kind = 'file'"
    );
    query(&select, owner).bind(version).bind(path.as_str())
}
