//! The rows of images and videos.
//!
//! | State | `content_type` | `expires` |
//! |---|---|---|
//! | uploading | null | in a day |
//! | waiting for its post | set | in a day |
//! | part of a post | set | null |
//! | discarded | null | 0 |

use std::time::Duration;

use common::db::{Db, Sql, Tx, sql};
use common::media::Cleaning;

use super::Result;
use crate::media::{Media, MediaId};
use crate::user::UserId;

/// How long an upload is kept if no post uses it.
const LIFETIME: Duration = Duration::from_hours(24);

pub(crate) async fn insert(tx: &mut Tx, id: MediaId, owner: UserId, name: &str) -> Result<()> {
    let insert = "insert into media(id, owner, name, expires, cleaning)
                  values (:id, :owner, :name, now_ms() + :lifetime, 'done')";
    tx.execute(sql!(insert, id, owner, name, lifetime = LIFETIME)).await.map(drop)
}

pub(crate) async fn set_size(tx: &mut Tx, id: MediaId, size: u64) -> Result<()> {
    tx.execute(sql!("update media set size = :size where id = :id", size, id)).await.map(drop)
}

/// Completes an upload, or changes its description. Returns `false` if the upload has been attached
/// to a post or discarded in the meantime.
pub(crate) async fn save(db: &Db, media: &Media) -> Result<bool> {
    let Media { id, content_type, description, .. } = media;
    let update = "update media set content_type = :content_type, description = :description
                  where id = :id and expires > 0";
    Ok(db.execute(sql!(update, content_type, description, id)).await? > 0)
}

/// Returns one of the owner's finished uploads, unless a post already uses it.
pub(crate) async fn waiting(db: &Db, id: MediaId, owner: UserId) -> Result<Option<Media>> {
    let select = "select * from media
                  where id = :id and owner = :owner
                    and content_type is not null and expires is not null";
    db.optional(sql!(select, id, owner)).await
}

/// Like [`waiting`], but makes the upload part of a post.
pub(crate) async fn attach(tx: &mut Tx, id: MediaId, owner: UserId) -> Result<Option<Media>> {
    let update = "update media set expires = null
                  where id = :id and owner = :owner
                    and content_type is not null and expires is not null
                  returning *";
    tx.optional(sql!(update, id, owner)).await
}

/// Returns the type and the state of the file with this name.
pub(crate) async fn named(db: &Db, name: &str) -> Result<Option<(String, Cleaning)>> {
    let select = "select content_type, cleaning from media
                  where name = :name and content_type is not null";
    db.optional(sql!(select, name)).await
}

/// Returns the statement that records whether a file is cleaned, unless the file is discarded.
pub(crate) fn set_cleaning(name: &str, cleaning: Cleaning) -> Sql {
    let update =
        "update media set cleaning = :cleaning where name = :name and content_type is not null";
    sql!(update, cleaning, name)
}

/// Marks a file as discarded. Returns its owner, and the size that was charged to the owner's
/// quota.
pub(crate) async fn discard(tx: &mut Tx, id: MediaId) -> Result<Option<(UserId, u64)>> {
    let select = sql!("select owner, size from media where id = :id for update", id);
    let charge = tx.optional(select).await?;

    let update = "update media set content_type = null, expires = 0, size = 0 where id = :id";
    tx.execute(sql!(update, id)).await?;
    Ok(charge)
}

/// Locks one file that is discarded or has expired without a post, and returns its id and name.
pub(crate) async fn lock_expired(tx: &mut Tx) -> Result<Option<(MediaId, String)>> {
    let select =
        "select id, name from media where expires <= now_ms() limit 1 for update skip locked";
    tx.optional(sql!(select)).await
}

pub(crate) async fn delete(db: &Db, id: MediaId) -> Result<()> {
    db.execute(sql!("delete from media where id = :id", id)).await.map(drop)
}
