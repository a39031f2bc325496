//! Copies and deletes a file, or a folder with everything in it. No chunk is read or written for that.

use super::entry::{COLUMNS, Kind};
use super::write::{PATH_STEP, ROW, SUBTREE, Write, length, version_fee};
use crate::error::{Error, Result};
use crate::path::{FilePath, MAX_PATH};

/// The most entries that one write copies or deletes. With SQLite, all other writes wait meanwhile.
const MAX_ENTRIES: usize = 100_000;

struct Extent {
    longest_path: usize,
    newest: i64,
    /// The cost of one more version of each entry.
    fees: i64,
    /// The bytes of all properties.
    properties: i64,
}

impl Write<'_> {
    /// Deletes a path and returns true, unless something in it is newer than the version `seen`. In that case,
    /// the edit wins, and the attempt is logged.
    pub(crate) async fn delete_unless_changed(
        &mut self,
        path: &FilePath,
        seen: i64,
    ) -> Result<bool> {
        let Extent { newest, fees, properties, .. } = self.measure(path, path).await?;
        if newest > seen {
            self.log_kept(path).await?;
            return Ok(false);
        }
        // A deletion also works if the quota is used up.
        self.counters.seq += self.log_deleted(path).await?;
        self.counters.used += fees - properties;
        // A later file with the same name must not inherit links or locks.
        for table in ["files", "shares", "locks"] {
            let delete = self.query(&format!("delete from {table} where {SUBTREE}"));
            self.execute(delete.bind(path.as_str())).await?;
        }
        Ok(true)
    }

    pub(crate) async fn delete(&mut self, path: &FilePath) -> Result<()> {
        self.delete_unless_changed(path, i64::MAX).await.map(drop)
    }

    /// Copies a path, and replaces the target. Without `deep`, the copy of a folder is empty.
    pub(crate) async fn copy(&mut self, from: &FilePath, to: &FilePath, deep: bool) -> Result<()> {
        if from.contains(to) || to.contains(from) {
            return Err(Error::Forbidden("The source and the destination contain each other."));
        }
        let source = self.get(from).await?.ok_or(Error::NotFound)?;
        self.require_folder(&to.parent()).await?;
        let is_empty_folder = source.is_folder() && !deep;

        // All checks come first, because a deletion that is undone takes the writer's time and costs no quota.
        let cost = if is_empty_folder {
            version_fee(to)
        } else {
            let Extent { longest_path, fees, properties, .. } = self.measure(from, to).await?;
            if longest_path > MAX_PATH {
                return Err(FilePath::too_long());
            }
            fees + properties
        };

        // Editors save by moving a new file onto the old one. That is a new version, and keeps the links.
        match self.get(to).await? {
            Some(old) if old.is_folder() || source.is_folder() => {
                let Extent { fees, properties, .. } = self.measure(to, to).await?;
                self.check_quota(cost + fees - properties).await?;
                self.delete(to).await?;
            }
            Some(_) => self.set_properties(to, "[]").await?,
            None => {}
        }
        if is_empty_folder {
            return self.add_folder(to).await;
        }

        self.charge(cost).await?;
        let insert = self.query(&format!(
            "insert into files(owner, {COLUMNS}, parent, properties) \
             select owner, $3 + row_number() over (order by path), $4 || substr(path, length($2) + 1), \
                kind, content, size, modified, $5, \
                case when path = $2 then $6 else $4 || substr(parent, length($2) + 1) end, properties \
             from files where {SUBTREE} \
             on conflict(owner, path) do update set seq = excluded.seq, content = excluded.content, \
                size = excluded.size, modified = excluded.modified, at = $5, properties = excluded.properties"
        ));
        let insert = insert.bind(from.as_str()).bind(self.counters.seq).bind(to.as_str());
        let copied = self.execute(insert.bind(self.now).bind(to.parent().as_str())).await?;
        self.counters.seq += copied;
        let log = self.query(&format!(
            "insert into versions(owner, {COLUMNS}) select owner, {COLUMNS} from files where {SUBTREE}"
        ));
        self.execute(log.bind(to.as_str())).await.map(drop)
    }

    /// Logs that a deletion has lost against an edit. Repeats add nothing, so they need no quota.
    pub(crate) async fn log_kept(&mut self, path: &FilePath) -> Result<()> {
        let last =
            "select kind from versions where owner = $1 and path = $2 order by seq desc limit 1";
        let last: Vec<(String,)> = self.rows(self.query(last).bind(path.as_str())).await?;
        if last.first().is_none_or(|(kind,)| kind == Kind::Kept.name()) {
            return Ok(());
        }
        self.counters.seq += 1;
        self.counters.used += version_fee(path);
        let insert = self.query(&format!(
            "insert into versions(owner, {COLUMNS}) values ($1, $2, $3, 'kept', '', 0, $4, $4)"
        ));
        self.execute(insert.bind(self.counters.seq).bind(path.as_str()).bind(self.now))
            .await
            .map(drop)
    }

    /// Logs the content of a folder before the folder, so that devices can follow in this order.
    async fn log_deleted(&mut self, path: &FilePath) -> Result<i64> {
        let insert = self.query(&format!(
            "insert into versions(owner, {COLUMNS}) \
             select owner, $3 + row_number() over (order by path desc), path, 'deleted', '', 0, $4, $4 \
             from files where {SUBTREE}"
        ));
        self.execute(insert.bind(path.as_str()).bind(self.counters.seq).bind(self.now)).await
    }

    /// Measures a path and everything below it, as if it had the name `to`.
    async fn measure(&mut self, path: &FilePath, to: &FilePath) -> Result<Extent> {
        if path.is_root() {
            return Err(Error::Forbidden("The root folder cannot be deleted."));
        }
        let select = self.query(&format!(
            "select count(*), max(bytes), max(seq), \
                cast(sum(1 + bytes / {PATH_STEP}) * {ROW} as bigint), cast(sum(properties) as bigint) \
             from (select octet_length(path) + $3 as bytes, seq, \
                    octet_length(properties) - length('[]') as properties \
                from files where {SUBTREE} limit {MAX_ENTRIES} + 1) as subtree \
             having count(*) > 0"
        ));
        let select = select.bind(path.as_str()).bind(length(to.as_str()) - length(path.as_str()));
        let row: Option<(i64, i64, _, _, _)> = self.rows(select).await?.pop();
        let (entries, longest, newest, fees, properties) = row.ok_or(Error::NotFound)?;
        if entries.cast_unsigned() > MAX_ENTRIES as u64 {
            return Err(Error::TooLarge { field: "folder", limit: MAX_ENTRIES, unit: "entries" });
        }
        Ok(Extent { longest_path: longest.cast_unsigned() as usize, newest, fees, properties })
    }
}
