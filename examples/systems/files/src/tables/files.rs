//! Single files and folders.

use common::Store;
use common::store::Statement;

use super::contents::Content;
use super::entry::{COLUMNS, Entry, Kind};
use super::write::{Write, length, query, rows, version_fee};
use crate::error::{Error, Result};
use crate::path::FilePath;

/// The number of entries that one read of a folder returns.
pub(crate) const PAGE: usize = 500;

impl Write<'_> {
    pub(crate) async fn get(&mut self, path: &FilePath) -> Result<Option<Entry>> {
        if path.is_root() {
            return Ok(Some(Entry::root()));
        }
        Ok(self.rows(select_one(&self.owner, path)).await?.pop())
    }

    /// Adds a version of a file. `modified` is the time that the device has named.
    pub(crate) async fn save(
        &mut self,
        path: &FilePath,
        content: Content,
        modified: Option<i64>,
    ) -> Result<Entry> {
        self.require_folder(&path.parent()).await?;
        let modified = modified.unwrap_or(self.now);
        match self.get(path).await? {
            Some(old) if old.is_folder() => Err(Error::IsAFolder(path.as_str().to_owned())),
            Some(old) if old.content == content.id && old.modified == modified => Ok(old),
            _ => self.set(path, Kind::File, content, modified).await,
        }
    }

    pub(crate) async fn add_folder(&mut self, path: &FilePath) -> Result<()> {
        self.require_folder(&path.parent()).await?;
        if self.get(path).await?.is_some() {
            return Err(Error::NotAllowed);
        }
        let nothing = Content { id: String::new(), size: 0 };
        self.set(path, Kind::Folder, nothing, self.now).await.map(drop)
    }

    /// Creates the folders above a path, unless they exist.
    pub(crate) async fn add_ancestors(&mut self, path: &FilePath) -> Result<()> {
        for folder in path.ancestors() {
            if self.get(&folder).await?.is_none() {
                self.add_folder(&folder).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn set_properties(&mut self, path: &FilePath, properties: &str) -> Result<()> {
        if path.is_root() {
            return Err(Error::Forbidden("The root folder has no properties."));
        }
        let old = self.get(path).await?.ok_or(Error::NotFound)?;
        self.charge(length(properties) - length(&old.properties)).await?;
        let update = self.query("update files set properties = $3 where owner = $1 and path = $2");
        self.execute(update.bind(path.as_str()).bind(properties)).await.map(drop)
    }

    pub(super) async fn require_folder(&mut self, path: &FilePath) -> Result<()> {
        let folder = self.get(path).await?.filter(Entry::is_folder);
        folder.map(drop).ok_or_else(|| Error::NotAFolder(path.as_str().to_owned()))
    }

    async fn set(
        &mut self,
        path: &FilePath,
        kind: Kind,
        content: Content,
        modified: i64,
    ) -> Result<Entry> {
        self.charge(version_fee(path)).await?;
        self.counters.seq += 1;
        let insert = self.query(&format!(
            "insert into files(owner, {COLUMNS}, parent) values ($1, $2, $3, $4, $5, $6, $7, $8, $9) \
             on conflict(owner, path) do update set seq = $2, content = $5, size = $6, modified = $7, at = $8 \
             returning {COLUMNS}, properties"
        ));
        let insert = insert.bind(self.counters.seq).bind(path.as_str()).bind(kind.name());
        let insert = insert.bind(content.id).bind(content.size).bind(modified).bind(self.now);
        let entry = self.rows(insert.bind(path.parent().as_str())).await?.pop();
        let log = self.query(&format!(
            "insert into versions(owner, {COLUMNS}) select owner, {COLUMNS} from files \
             where owner = $1 and path = $2"
        ));
        self.execute(log.bind(path.as_str())).await?;
        entry.ok_or(Error::NotFound)
    }
}

pub(crate) async fn get(store: &Store, owner: &str, path: &FilePath) -> Result<Option<Entry>> {
    if path.is_root() {
        return Ok(Some(Entry::root()));
    }
    Ok(rows(store, select_one(owner, path)).await?.pop())
}

/// Returns the entries of a folder whose names follow `after`.
pub(crate) async fn children(
    store: &Store,
    owner: &str,
    folder: &FilePath,
    after: &str,
) -> Result<Vec<Entry>> {
    let select = format!(
        "select {COLUMNS}, properties from files where owner = $1 and parent = $2 and path > $3 \
         order by path limit {PAGE}"
    );
    let after = folder.join(after)?;
    rows(store, query(&select, owner).bind(folder.as_str()).bind(after.as_str())).await
}

fn select_one(owner: &str, path: &FilePath) -> Statement {
    let select = format!("select {COLUMNS}, properties from files where owner = $1 and path = $2");
    query(&select, owner).bind(path.as_str())
}
