//! The rows of likes, and their sum in the row of the video.

use common::Store;

use super::parts::{Result, next_number};
use crate::id::Id;

pub(crate) async fn set(store: &Store, id: &Id, person: String, liked: bool) -> Result<()> {
    let upsert = "insert into likes(video, person, liked) select id, $2, $3 from videos where id = $1 \
                  on conflict(video, person) do update set liked = $3";
    let upsert = sqlx::query(upsert).bind(id.to_string()).bind(person).bind(i64::from(liked));
    store.execute(upsert).await.map(drop)
}

pub(crate) async fn has(store: &Store, id: &Id, person: &str) -> Result<bool> {
    let select = sqlx::query("select 1 from likes where video = $1 and person = $2 and liked = 1");
    Ok(select.bind(id.to_string()).bind(person).fetch_optional(store.pool()).await?.is_some())
}

/// Returns the videos with likes that their sum lacks.
pub(crate) async fn uncounted(store: &Store) -> Result<Vec<Id>> {
    let select = "select distinct video from likes where liked <> counted limit 1000";
    let ids = sqlx::query_scalar::<_, String>(select).fetch_all(store.pool()).await?;
    Ok(ids.into_iter().map(Id::known).collect())
}

/// Adds the new likes of a video to its sum. Repeating it changes nothing.
pub(crate) async fn count(store: &Store, id: String) -> Result<()> {
    const TOUCH: &str = "update videos set changed = $2 where id = $1";
    const MARK: &str = "update likes set counted = liked where video = $1 and liked <> counted \
                        returning 2 * liked - 1";
    const ADD: &str = "update videos set likes = likes + $2 where id = $1";
    let write = store.write(|db| {
        Box::pin(async move {
            let number = next_number(db).await?;
            sqlx::query(TOUCH).bind(&id).bind(number).execute(&mut *db).await?;
            let changes: Vec<i64> = sqlx::query_scalar(MARK).bind(&id).fetch_all(&mut *db).await?;
            sqlx::query(ADD).bind(id).bind(changes.iter().sum::<i64>()).execute(db).await.map(drop)
        })
    });
    write.await
}
