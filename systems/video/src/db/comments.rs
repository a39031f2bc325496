//! The rows of comments, which are numbered separately for each video.

use common::db::{self, Db, sql};
use serde::Serialize;

use super::Result;
use crate::ids::{CommentNumber, UserName, VideoId};

const PAGE: u32 = 50;

#[derive(Serialize)]
pub(crate) struct Comment {
    number: CommentNumber,
    author: UserName,
    text: String,
}

db::from_row!(Comment { number, author, text });

/// Adds a comment. Returns `None` if the video is not published.
pub(crate) async fn insert(
    db: &Db,
    video: &VideoId,
    author: UserName,
    text: &str,
) -> Result<Option<Comment>> {
    let mut tx = db.begin().await?;
    let next = sql!(
        "update videos set comments = comments + 1
         where id = :video and state = 'ready' returning comments",
        video
    );
    let Some(number) = tx.optional::<CommentNumber>(next).await? else { return Ok(None) };

    let insert = sql!(
        "insert into comments(video, number, author, text)
         values (:video, :number, :author, :text)",
        video,
        number,
        author,
        text
    );
    tx.execute(insert).await?;

    tx.commit().await?;
    Ok(Some(Comment { number, author, text: text.to_owned() }))
}

/// Returns a page of a video's comments, newest first. If `before` is given, returns only comments
/// with smaller numbers.
pub(crate) async fn list(
    db: &Db,
    video: &VideoId,
    before: Option<CommentNumber>,
) -> Result<Vec<Comment>> {
    db.all(sql!(
        "select number, author, text from comments where video = :video and number < :before
         order by number desc limit :page",
        video,
        before = before.unwrap_or(CommentNumber(i64::MAX)),
        page = PAGE
    ))
    .await
}

/// Deletes a comment if `user` has written it or owns the video. Returns whether it did.
pub(crate) async fn delete(
    db: &Db,
    video: &VideoId,
    number: CommentNumber,
    user: &UserName,
) -> Result<bool> {
    let delete = sql!(
        "delete from comments where video = :video and number = :number
             and (author = :user
                 or exists(select 1 from videos where id = :video and owner = :user))",
        video,
        number,
        user
    );
    Ok(db.execute(delete).await? == 1)
}
