//! The rows of videos.

use common::Store;
use serde::Serialize;
use sqlx::any::AnyRow;
use sqlx::{AssertSqlSafe, Row};

use super::parts::{Result, next_number};
use super::{queues, turns};
use crate::id::Id;
use crate::media::Media;

/// The number of videos in a list.
pub(crate) const PAGE: usize = 24;

/// Adds the likes that are not counted yet, so the number is always exact.
const SELECT: &str = "select id, owner, title, state, error, attempt, media, number, \
    likes + (select cast(coalesce(sum(liked - counted), 0) as bigint) from likes \
             where video = videos.id and liked <> counted) as likes from videos";

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Video {
    pub(crate) id: Id,
    pub(crate) owner: String,
    pub(crate) title: String,
    pub(crate) state: String,
    pub(crate) error: Option<String>,
    #[serde(skip)]
    pub(crate) attempt: Option<Id>,
    pub(crate) media: Option<Media>,
    pub(crate) number: i64,
    pub(crate) likes: i64,
}

impl Video {
    pub(crate) fn is_ready(&self) -> bool {
        self.state == "ready"
    }

    /// Returns the prefix of the files, if the video is published.
    pub(crate) fn files(&self) -> Option<String> {
        self.attempt.as_ref().filter(|_| self.is_ready()).map(|attempt| self.id.files(attempt))
    }

    fn from_row(row: &AnyRow) -> sqlx::Result<Self> {
        let media: Option<String> = row.try_get("media")?;
        let media = media.map(|media| serde_json::from_str(&media)).transpose();
        Ok(Self {
            id: Id::known(row.try_get::<String, _>("id")?),
            owner: row.try_get("owner")?,
            title: row.try_get("title")?,
            state: row.try_get("state")?,
            error: row.try_get("error")?,
            attempt: row.try_get::<Option<String>, _>("attempt")?.map(Id::known),
            media: media.map_err(|error| sqlx::Error::Decode(error.into()))?,
            number: row.try_get("number")?,
            likes: row.try_get("likes")?,
        })
    }
}

/// A choice of videos.
pub(crate) enum List<'a> {
    Newest,
    /// The published videos of an owner.
    By(&'a str),
    /// The published videos from the subscriptions of a person.
    Subscribed(&'a str),
    /// The videos of an owner that are not published.
    Unfinished(&'a str),
}

pub(crate) async fn find(store: &Store, id: &Id) -> Result<Option<Video>> {
    Ok(select(store, "id = $1 and number < $2", &id.to_string(), i64::MAX).await?.pop())
}

/// Returns the newest videos whose number is less than `before`.
pub(crate) async fn list(store: &Store, list: List<'_>, before: i64) -> Result<Vec<Video>> {
    let (condition, person) = match list {
        List::Newest => ("state = 'ready' and $1 = ''", ""),
        List::By(owner) => ("state = 'ready' and owner = $1", owner),
        List::Subscribed(person) => (
            "state = 'ready' and owner in (select owner from subscriptions where person = $1)",
            person,
        ),
        List::Unfinished(owner) => ("state <> 'ready' and owner = $1", owner),
    };
    select(store, &format!("{condition} and number < $2 order by number desc"), person, before)
        .await
}

pub(crate) async fn with_title(store: &Store, title: &str) -> Result<Vec<Video>> {
    let condition = "state = 'ready' and title = $1 and likes >= $2 order by videos.likes desc";
    select(store, condition, title, 0).await
}

/// Returns the videos with the most likes.
pub(crate) async fn popular(store: &Store) -> Result<Vec<Video>> {
    let condition = "state = 'ready' and $1 = '' and likes >= $2 order by videos.likes desc";
    select(store, condition, "", 1).await
}

async fn select(store: &Store, condition: &str, text: &str, number: i64) -> Result<Vec<Video>> {
    let select = sqlx::query(AssertSqlSafe(format!("{SELECT} where {condition} limit {PAGE}")));
    let rows = select.bind(text).bind(number).fetch_all(store.pool()).await?;
    Ok(rows.iter().map(Video::from_row).collect::<sqlx::Result<_>>()?)
}

/// Returns the next published videos that have changed: the number of the change, the title, and the most likes
/// of a video with that title.
pub(crate) async fn changes(store: &Store, after: i64) -> Result<Vec<(i64, String, i64)>> {
    let select = "select changed, title, (select max(likes) from videos same \
                  where same.state = 'ready' and same.title = videos.title) \
                  from videos where state = 'ready' and changed > $1 order by changed limit 1000";
    Ok(sqlx::query_as(select).bind(after).fetch_all(store.pool()).await?)
}

/// Returns the space that the other videos of a video's owner take.
pub(crate) async fn size_of_others(store: &Store, id: &Id) -> Result<u64> {
    let select = "select cast(coalesce(sum(size), 0) as bigint) from videos \
                  where id <> $1 and owner = (select owner from videos where id = $1)";
    let select = sqlx::query_scalar::<_, i64>(select).bind(id.to_string());
    Ok(select.fetch_one(store.pool()).await?.unsigned_abs())
}

/// Returns whether no video was ever added.
pub(crate) async fn is_unused(store: &Store) -> Result<bool> {
    let select = sqlx::query_scalar::<_, i64>("select value from counter");
    Ok(select.fetch_one(store.pool()).await? == 0)
}

/// Adds a video whose files exist already.
pub(crate) async fn add_ready(
    store: &Store,
    [id, attempt]: [&Id; 2],
    [owner, title, media]: [&'static str; 3],
) -> Result<()> {
    let insert = "insert into videos(id, attempt, owner, title, media, state, size, number, changed) \
                  values ($1, $2, $3, $4, $5, 'ready', 0, $6, $6) on conflict do nothing";
    let insert = sqlx::query(insert).bind(id.to_string()).bind(attempt.to_string());
    let insert = insert.bind(owner).bind(title).bind(media);
    let write = store.write(|db| {
        Box::pin(async move { insert.bind(next_number(db).await?).execute(db).await.map(drop) })
    });
    write.await
}

/// Starts the saga of a failed video again. Returns whether the video had failed.
pub(crate) async fn retry(store: &Store, id: Id) -> Result<bool> {
    let update = "update videos set state = 'waiting', error = null, attempt = null \
                  where id = $1 and state = 'failed' returning owner";
    let write = store.write(move |db| {
        Box::pin(async move {
            let update = sqlx::query_scalar(update).bind(id.to_string());
            match update.fetch_optional(&mut *db).await? {
                Some::<String>(owner) => turns::begin(db, &owner).await.map(|()| true),
                None => Ok(false),
            }
        })
    });
    write.await
}

/// Deletes a video with all its rows. A job deletes its objects.
pub(crate) async fn delete(store: &Store, id: Id) -> Result<()> {
    let write = store.write(|db| {
        Box::pin(async move {
            let delete = sqlx::query("delete from videos where id = $1").bind(id.to_string());
            delete.execute(&mut *db).await?;
            turns::end(db, &id).await?;
            queues::sweep(db, &id).await
        })
    });
    write.await
}
