//! The rows of pictures and videos. A row exists before its object and after it, so a crash leaves no unknown file.

use serde::{Deserialize, Serialize};
use sqlx::{FromRow, any::AnyRow};

use super::database::{Tables, Write, sql};
use crate::error::{FeedError, Result};

/// The milliseconds for which an upload waits for its post.
const LIFETIME: i64 = 24 * 3600 * 1000;

const COLUMNS: &str = "id, name, content_type, description";

/// The condition for the complete upload `$1` of the person `$2` that belongs to no post.
const UNUSED: &str = "id = $1 and owner = $2 and content_type is not null and expires is not null";

#[derive(Serialize, Deserialize)]
pub(crate) struct Media {
    pub(crate) id: i64,
    /// The random name of the object, which is part of its URL.
    pub(crate) name: String,
    pub(crate) content_type: String,
    pub(crate) description: String,
}

impl FromRow<'_, AnyRow> for Media {
    fn from_row(row: &AnyRow) -> sqlx::Result<Self> {
        let (id, name, content_type, description) = FromRow::from_row(row)?;
        Ok(Self { id, name, content_type, description })
    }
}

impl Tables {
    pub(crate) async fn begin_upload(&self, id: i64, owner: i64, name: &str) -> Result<()> {
        let insert = "insert into media(id, owner, expires, name) values ($1, $2, $3, $4)";
        self.0
            .execute(sql(insert, &[id, owner, self.0.now().await? + LIFETIME]).bind(name))
            .await?;
        Ok(())
    }

    /// Completes an upload, or changes its description.
    pub(crate) async fn save_upload(&self, media: &Media) -> Result<()> {
        let update =
            "update media set content_type = $2, description = $3 where id = $1 and expires > 0";
        let update = sql(update, &[media.id]).bind(&media.content_type).bind(&media.description);
        if self.0.execute(update).await? == 1 { Ok(()) } else { Err(FeedError::NotFound("upload")) }
    }

    pub(crate) async fn unused_upload(&self, id: i64, owner: i64) -> Result<Media> {
        let select = sql(&format!("select {COLUMNS} from media where {UNUSED}"), &[id, owner]);
        self.rows(select).await?.pop().ok_or(FeedError::NotFound("upload"))
    }

    pub(crate) async fn media_named(&self, name: &str) -> Result<Option<Media>> {
        let select =
            format!("select {COLUMNS} from media where name = $1 and content_type is not null");
        Ok(self.rows(sql(&select, &[]).bind(name)).await?.pop())
    }

    /// Discards the uploads that no post has used in time.
    pub(crate) async fn expire_uploads(&self) -> Result<()> {
        let update =
            "update media set content_type = null, expires = 0 where expires between 1 and $1";
        self.0.execute(sql(update, &[self.0.now().await?])).await?;
        Ok(())
    }

    /// Returns the id and the name of a file that waits for its deletion.
    pub(crate) async fn discarded_media(&self) -> Result<Option<(i64, String)>> {
        Ok(self.rows(sql("select id, name from media where expires = 0 limit 1", &[])).await?.pop())
    }

    pub(crate) async fn delete_media(&self, id: i64) -> Result<()> {
        self.0.execute(sql("delete from media where id = $1", &[id])).await?;
        Ok(())
    }
}

/// Counts an upload against the quota of its owner.
pub(crate) async fn reserve(
    mut write: Write<'_>,
    id: i64,
    owner: i64,
    size: u32,
    quota: u64,
) -> Result<()> {
    write.lock_person(owner).await?;
    let update = "update media set size = $3
                  where id = $1 and $3 + (select sum(size) from media where owner = $2) <= $4";
    if write.run(sql(update, &[id, owner, size.into(), quota.cast_signed()])).await? {
        return Ok(());
    }
    Err(FeedError::Invalid(format!(
        "Your files can have at most {quota} bytes together. Delete posts with files to make room. \
         Uploads without a post count for one day."
    )))
}

pub(super) async fn attach(write: &mut Write<'_>, id: i64, owner: i64) -> Result<Media> {
    let update = format!("update media set expires = null where {UNUSED} returning {COLUMNS}");
    let media = write.row(sql(&update, &[id, owner])).await?;
    media.ok_or_else(|| FeedError::invalid("media_ids", "your own uploads that no post uses yet"))
}

pub(super) async fn discard(write: &mut Write<'_>, id: i64) -> Result<()> {
    let update = "update media set content_type = null, expires = 0, size = 0 where id = $1";
    write.run(sql(update, &[id])).await.map(drop)
}
