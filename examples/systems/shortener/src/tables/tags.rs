//! The statements that change a tag of all links.

use common::store::{Store, StoreError};

/// Renames a tag, unless the new name is in use. Returns whether a link has changed.
pub(crate) async fn rename(store: &Store, old: &str, new: &str) -> Result<bool, StoreError> {
    let update = "update tags set tag = $2 where tag = $1 \
                  and not exists (select 1 from tags where tag = $2 and tag <> $1)";
    Ok(store.execute(sqlx::query(update).bind(old).bind(new)).await? > 0)
}

pub(crate) async fn delete(store: &Store, tag: &str) -> Result<u64, StoreError> {
    store.execute(sqlx::query("delete from tags where tag = $1").bind(tag)).await
}
