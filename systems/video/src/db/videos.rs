//! The queries for the `videos` table.

use common::db::{self, Db, Json, Sql, Tx, sql};
use serde::Serialize;

use super::{Result, next_position};
use crate::ids::{AttemptId, Position, UserName, VideoId};
use crate::media::Media;

/// The maximum number of videos that a list query returns.
pub(crate) const PAGE: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Uploading,
    /// The video waits in a job queue.
    Waiting,
    Working,
    /// The video is published.
    Ready,
    Failed,
}

db::text_enum!(State {
    Uploading = "uploading",
    Waiting = "waiting",
    Working = "working",
    Ready = "ready",
    Failed = "failed",
});

#[derive(Clone, Debug)]
pub(crate) struct Video {
    pub(crate) id: VideoId,
    pub(crate) owner: UserName,
    pub(crate) title: String,
    pub(crate) state: State,
    pub(crate) error: Option<String>,
    /// The bytes that count against the owner's quota.
    pub(crate) size: u64,
    pub(crate) attempt: Option<AttemptId>,
    pub(crate) media: Option<Json<Media>>,
    pub(crate) number: Position,
    pub(crate) likes: u64,
}

db::from_row!(Video { id, owner, title, state, error, size, attempt, media, number, likes });

impl Video {
    pub(crate) fn is_ready(&self) -> bool {
        self.state == State::Ready
    }

    /// Returns the transcoding attempt whose files are served to viewers, or `None` if the video is
    /// not published.
    pub(crate) fn published_attempt(&self) -> Option<&AttemptId> {
        self.attempt.as_ref().filter(|_| self.is_ready())
    }

    /// Returns whether the video has failed, but its uploaded file is still stored.
    pub(crate) fn can_retry(&self) -> bool {
        self.state == State::Failed && self.size > 0
    }
}

/// A selection of videos.
pub(crate) enum List<'a> {
    Newest,
    /// The published videos of an owner.
    By(&'a UserName),
    /// The published videos from the subscriptions of a user.
    Subscribed(&'a UserName),
    /// The videos of an owner that are not published.
    Unfinished(&'a UserName),
}

/// A change to a published video, with the fields that the search index needs.
pub(crate) struct Change {
    pub(crate) changed: Position,
    pub(crate) title: String,
    /// The highest number of likes among the videos with this title.
    pub(crate) likes: u64,
}

db::from_row!(Change { changed, title, likes });

pub(crate) async fn find(db: &Db, id: &VideoId) -> Result<Option<Video>> {
    db.optional(select(sql!("id = :id", id))).await
}

/// Returns up to `PAGE` videos from `list`, newest first. If `before` is given, returns only videos
/// with a smaller `number`.
pub(crate) async fn list(db: &Db, list: List<'_>, before: Option<Position>) -> Result<Vec<Video>> {
    let mut condition = match list {
        List::Newest => sql!("state = 'ready'"),
        List::By(owner) => sql!("state = 'ready' and owner = :owner", owner),
        List::Subscribed(user) => sql!(
            "state = 'ready'
             and owner in (select owner from subscriptions where subscriber = :user)",
            user
        ),
        List::Unfinished(owner) => sql!("state <> 'ready' and owner = :owner", owner),
    };

    let before = before.unwrap_or(Position(i64::MAX));
    condition.push(sql!(" and number < :before order by number desc", before));
    db.all(select(condition)).await
}

pub(crate) async fn with_title(db: &Db, title: &str) -> Result<Vec<Video>> {
    let condition = sql!("state = 'ready' and title = :title order by videos.likes desc", title);
    db.all(select(condition)).await
}

/// Returns the videos with the most likes.
pub(crate) async fn popular(db: &Db) -> Result<Vec<Video>> {
    db.all(select(sql!("state = 'ready' and videos.likes > 0 order by videos.likes desc"))).await
}

/// Builds a query for up to `PAGE` videos that match `condition`. The sum in `videos.likes` can lag
/// behind the `likes` table, so the query adds the uncounted changes to get the exact number.
fn select(condition: Sql) -> Sql {
    let mut select = sql!(
        "select id, owner, title, state, error, size, attempt, media, number,
             likes + (select cast(coalesce(sum(liked - counted), 0) as bigint) from likes
                      where video = videos.id and liked <> counted) as likes
         from videos where "
    );
    select.push(condition);
    select.push(sql!(" limit :page", page = PAGE));
    select
}

/// Returns up to 1,000 published videos that have changed since the position `after`, oldest change
/// first.
pub(crate) async fn changes(db: &Db, after: Position) -> Result<Vec<Change>> {
    db.all(sql!(
        "select changed, title,
             (select max(likes) from videos same
                 where same.state = 'ready' and same.title = videos.title) as likes
         from videos where state = 'ready' and changed > :after order by changed limit 1000",
        after
    ))
    .await
}

/// Returns the total size of an owner's videos, not counting the video `id`.
pub(crate) async fn size_of_others(tx: &mut Tx, owner: &UserName, id: &VideoId) -> Result<u64> {
    tx.one(sql!(
        "select cast(coalesce(sum(size), 0) as bigint) from videos
         where owner = :owner and id <> :id",
        owner,
        id
    ))
    .await
}

/// Returns how many of an owner's videos are uploading, waiting, or being processed.
pub(crate) async fn count_pending(tx: &mut Tx, owner: &UserName) -> Result<u32> {
    tx.one(sql!(
        "select count(*) from videos where owner = :owner and state not in ('ready', 'failed')",
        owner
    ))
    .await
}

/// Returns whether no video has ever been published.
pub(crate) async fn is_unused(db: &Db) -> Result<bool> {
    db.one(sql!("select value = 0 from counter")).await
}

/// Adds a published video whose files already exist. It does not count against the quota.
pub(crate) async fn insert_ready(
    db: &Db,
    id: &VideoId,
    attempt: &AttemptId,
    owner: &UserName,
    title: &str,
    media: Media,
) -> Result<()> {
    let mut tx = db.begin().await?;
    let position = next_position(&mut tx).await?;

    let insert = sql!(
        "insert into videos(id, attempt, owner, title, media, state, size, number, changed)
         values (:id, :attempt, :owner, :title, :media, 'ready', 0, :position, :position)
         on conflict do nothing",
        id,
        attempt,
        owner,
        title,
        media = Json(media),
        position
    );
    tx.execute(insert).await?;
    tx.commit().await
}

/// Marks a video as waiting if it is in the state `from` and its uploaded file is still stored.
/// Returns whether the video was updated.
pub(crate) async fn mark_waiting(tx: &mut Tx, id: &VideoId, from: State) -> Result<bool> {
    let update = sql!(
        "update videos set state = 'waiting', error = null, attempt = null
         where id = :id and state = :from and size > 0",
        id,
        from
    );
    Ok(tx.execute(update).await? == 1)
}

/// Marks a video as failed. Unless `keeps_original` is set, the video no longer counts against the
/// quota.
pub(crate) async fn mark_failed(
    tx: &mut Tx,
    id: &VideoId,
    error: &str,
    keeps_original: bool,
) -> Result<()> {
    let update = sql!(
        "update videos set state = 'failed', error = :error, size = size * :keeps_original
         where id = :id",
        id,
        error,
        keeps_original
    );
    tx.execute(update).await.map(drop)
}

/// Deletes an owner's failed videos that use no quota, except for the newest `kept` of them.
pub(crate) async fn prune_failed(tx: &mut Tx, owner: &UserName, kept: u32) -> Result<()> {
    let delete = sql!(
        "delete from videos where owner = :owner and state = 'failed' and size = 0 and number <= (
             select number from videos where owner = :owner and state = 'failed' and size = 0
             order by number desc limit 1 offset :kept
         )",
        owner,
        kept
    );
    tx.execute(delete).await.map(drop)
}

/// Deletes a video, which cascades to the rows that refer to it. Returns whether the video existed.
pub(crate) async fn delete(tx: &mut Tx, id: &VideoId) -> Result<bool> {
    Ok(tx.execute(sql!("delete from videos where id = :id", id)).await? == 1)
}
