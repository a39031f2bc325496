//! The rows of comments. Each video numbers its own.

use common::Store;
use serde::Serialize;

use super::parts::Result;
use crate::id::Id;

#[derive(Serialize)]
pub(crate) struct Comment {
    number: i64,
    person: String,
    text: String,
}

/// Returns `None` if the video is deleted.
pub(crate) async fn add(
    store: &Store,
    id: Id,
    person: String,
    text: String,
) -> Result<Option<Comment>> {
    const NEXT: &str = "update videos set comments = comments + 1 where id = $1 returning comments";
    const INSERT: &str =
        "insert into comments(video, number, person, text) values ($1, $2, $3, $4)";
    let write = store.write(|db| {
        Box::pin(async move {
            let next = sqlx::query_scalar(NEXT).bind(id.to_string());
            let Some(number) = next.fetch_optional(&mut *db).await? else { return Ok(None) };
            let insert = sqlx::query(INSERT).bind(id.to_string()).bind(number);
            insert.bind(&person).bind(&text).execute(db).await?;
            Ok(Some(Comment { number, person, text }))
        })
    });
    write.await
}

/// Returns the newest 50 comments whose number is less than `before`.
pub(crate) async fn list(store: &Store, id: &Id, before: i64) -> Result<Vec<Comment>> {
    let select = "select number, person, text from comments where video = $1 and number < $2 \
                  order by number desc limit 50";
    let select = sqlx::query_as(select).bind(id.to_string()).bind(before);
    let rows = select.fetch_all(store.pool()).await?;
    Ok(rows.into_iter().map(|(number, person, text)| Comment { number, person, text }).collect())
}

/// Deletes a comment if `person` has written it or owns the video. Returns whether it did.
pub(crate) async fn delete(store: &Store, id: &Id, number: i64, person: String) -> Result<bool> {
    let delete = "delete from comments where video = $1 and number = $2 \
                  and $3 in (person, (select owner from videos where id = $1))";
    let delete = sqlx::query(delete).bind(id.to_string()).bind(number).bind(person);
    Ok(store.execute(delete).await? == 1)
}
