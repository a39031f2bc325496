//! The life of a chunk. Its row exists before its object, and ends after it, so a crash leaves no unknown object.
//!
//! | state | meaning |
//! |---|---|
//! | `writing` | the object may be incomplete, so the row has no hash yet |
//! | `stored` | files can use the chunk |
//! | `damaged` | the object did not match its hash, so the next upload replaces it |
//! | `purged` | only backups need the object |
//! | `dead` | the object is being deleted, and the row has no hash anymore |

use std::collections::HashMap;

use common::Store;

use super::write::{ROW, Write, list, query, rows};
use crate::error::{Error, Result};
use crate::hash::Hash;

/// The number of chunks that one write of the sweep handles.
const BATCH: usize = 200;

pub(super) const IN_USE: &str =
    "exists(select 1 from parts where parts.owner = $1 and parts.chunk = chunks.hash)";

/// Keeps a chunk at least until `$3`.
pub(super) const KEEP: &str = "keep_until = case when keep_until > $3 then keep_until else $3 end";

impl Write<'_> {
    /// Returns the sizes of the chunks that exist, and keeps them for the time of an upload.
    ///
    /// An unused chunk whose time has passed counts as missing. In a restored backup, its object may be gone.
    pub(crate) async fn claim(&mut self, hashes: &[Hash]) -> Result<HashMap<String, i64>> {
        let update = self.query(&format!(
            "update chunks set state = 'stored', {KEEP} where owner = $1 and hash {} \
             and state <> 'damaged' and (keep_until >= $4 or {IN_USE}) returning hash, size",
            self.in_list()
        ));
        let update = update.bind(list(hashes)).bind(self.now + self.terms.keep_uploads);
        Ok(self.rows(update.bind(self.now)).await?.into_iter().collect())
    }

    /// Announces an object that is about to be written.
    pub(crate) async fn reserve(&mut self, object: &str, size: i64) -> Result<()> {
        self.charge(size + ROW).await?;
        let insert = self.query(
            "insert into chunks(owner, object, size, state, keep_until) values ($1, $2, $3, 'writing', $4)",
        );
        let insert = insert.bind(object).bind(size).bind(self.now + self.terms.keep_uploads);
        self.execute(insert).await.map(drop)
    }

    /// Makes a complete object the chunk for its hash. Fails if the sweep has taken the reservation.
    pub(crate) async fn confirm(&mut self, object: &str, hash: &Hash) -> Result<()> {
        // Backups and running downloads may still need an earlier object for the same hash.
        let retire = self.query(&format!(
            "update chunks set hash = null, state = 'purged', {KEEP} where owner = $1 and hash = $2"
        ));
        self.execute(retire.bind(hash.as_str()).bind(self.now + self.terms.keep_purged)).await?;
        let update = format!(
            "update chunks set hash = $2, state = 'stored', {KEEP} where object = $1 and state = 'writing'"
        );
        let update = query(&update, object).bind(hash.as_str());
        match self.execute(update.bind(self.now + self.terms.keep_uploads)).await? {
            0 => Err(Error::MissingChunks),
            _ => Ok(()),
        }
    }

    /// Looks at some chunks whose time has passed. Returns `None` if there are none, or else the objects to delete.
    pub(crate) async fn condemn(&mut self) -> Result<Option<Vec<String>>> {
        let update = self.query(&format!(
            "update chunks set \
                hash = case when {IN_USE} then hash end, \
                state = case when {IN_USE} then state else 'dead' end, \
                keep_until = case when {IN_USE} then null else 0 end \
             where object in (select object from chunks where owner = $1 and keep_until < $2 limit {BATCH}) \
             returning object, state"
        ));
        let due: Vec<(String, String)> = self.rows(update.bind(self.now)).await?;
        let dead =
            due.iter().filter(|(_, state)| state == "dead").map(|(object, _)| object.clone());
        Ok((!due.is_empty()).then(|| dead.collect()))
    }

    /// Removes the rows of objects that do not exist anymore.
    pub(crate) async fn forget(&mut self, objects: &[String]) -> Result<()> {
        let delete = self.query(&format!(
            "delete from chunks where object {} and hash is null returning size",
            self.in_list()
        ));
        let sizes: Vec<(i64,)> = self.rows(delete.bind(list(objects))).await?;
        self.counters.used -= sizes.iter().map(|(size,)| size + ROW).sum::<i64>();
        Ok(())
    }
}

/// Returns the people who have chunks whose time has passed.
pub(crate) async fn owners_to_sweep(store: &Store) -> Result<Vec<(String,)>> {
    let select = sqlx::query("select distinct owner from chunks where keep_until < $1");
    rows(store, select.bind(store.now().await?)).await
}

pub(crate) async fn set_damaged(store: &Store, object: &str, is_damaged: bool) -> Result<()> {
    let update =
        query("update chunks set state = $2 where object = $1 and hash is not null", object);
    store.execute(update.bind(if is_damaged { "damaged" } else { "stored" })).await?;
    Ok(())
}

/// Returns the object, the owner, the hash, and the state of the next chunks that uploads or files can use.
pub(crate) async fn after(
    store: &Store,
    object: &str,
) -> Result<Vec<(String, String, String, String)>> {
    let select = format!(
        "select object, owner, hash, state from chunks where object > $1 and hash is not null \
         order by object limit {BATCH}"
    );
    rows(store, query(&select, object)).await
}
