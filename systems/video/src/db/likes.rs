//! The `likes` table, and the like count that is stored in each video's row.

use common::db::{Db, sql};

use super::{Result, next_position};
use crate::ids::{UserName, VideoId};

/// Stores a like or its withdrawal. Returns false if the video is not published.
pub(crate) async fn set(db: &Db, video: &VideoId, user: &UserName, liked: bool) -> Result<bool> {
    let upsert = sql!(
        "insert into likes(video, account, liked)
         select id, :user, :liked from videos where id = :video and state = 'ready'
         on conflict(video, account) do update set liked = :liked",
        video,
        user,
        liked
    );
    Ok(db.execute(upsert).await? == 1)
}

pub(crate) async fn exists(db: &Db, video: &VideoId, user: &UserName) -> Result<bool> {
    db.one(sql!(
        "select count(*) from likes where video = :video and account = :user and liked = 1",
        video,
        user
    ))
    .await
}

/// Returns up to `limit` videos with likes that are not counted yet.
pub(crate) async fn uncounted(db: &Db, limit: u32) -> Result<Vec<VideoId>> {
    db.all(sql!("select distinct video from likes where liked <> counted limit :limit", limit))
        .await
}

/// Updates a video's like count with the likes that were added or removed since the last update.
/// Calling this again does not count them twice.
pub(crate) async fn count(db: &Db, video: &VideoId) -> Result<()> {
    let mut tx = db.begin().await?;
    let position = next_position(&mut tx).await?;
    let touch = sql!("update videos set changed = :position where id = :video", video, position);
    tx.execute(touch).await?;

    let mark = sql!(
        "update likes set counted = liked
         where video = :video and liked <> counted returning 2 * liked - 1",
        video
    );
    let difference: i64 = tx.all::<i64>(mark).await?.into_iter().sum();

    let add =
        sql!("update videos set likes = likes + :difference where id = :video", video, difference);
    tx.execute(add).await?;
    tx.commit().await
}
