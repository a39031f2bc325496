//! Who has reacted to which post. The `active` column counts a user's reactions of one kind that
//! have not been undone.

use common::db::{self, Db, Tx, sql};

use super::{Result, page};
use crate::ids::{Cursor, Window};
use crate::post::{Post, PostId};
use crate::reactions::Reaction;
use crate::user::UserId;

/// Records a reaction, and returns whether it is the sender's first of this kind to the post.
pub(crate) async fn add(
    tx: &mut Tx,
    id: Cursor,
    sender: UserId,
    post: &Post,
    kind: Reaction,
) -> Result<bool> {
    let Post { id: post, author, .. } = post;

    let again = "update reactions set active = active + 1, id = :id
                 where sender = :sender and post = :post and kind = :kind";
    if tx.execute(sql!(again, id, sender, post, kind)).await? > 0 {
        return Ok(false);
    }

    let insert = "insert into reactions(id, sender, post, author, kind, active)
                  values (:id, :sender, :post, :author, :kind, 1)";
    tx.execute(sql!(insert, id, sender, post, author, kind)).await?;
    Ok(true)
}

/// Undoes a reaction, and returns whether there was one to undo.
pub(crate) async fn remove(
    tx: &mut Tx,
    sender: UserId,
    post: PostId,
    kind: Reaction,
) -> Result<bool> {
    let update = "update reactions set active = active - 1
                  where sender = :sender and post = :post and kind = :kind and active > 0";
    Ok(tx.execute(sql!(update, sender, post, kind)).await? > 0)
}

pub(crate) async fn is_active(
    tx: &mut Tx,
    sender: UserId,
    post: PostId,
    kind: Reaction,
) -> Result<bool> {
    let select = "select count(*) from reactions
                  where sender = :sender and post = :post and kind = :kind and active > 0";
    tx.one(sql!(select, sender, post, kind)).await
}

/// Returns the reactions of a user to these posts.
pub(crate) async fn among(
    db: &Db,
    sender: UserId,
    posts: &[PostId],
) -> Result<Vec<(PostId, Reaction)>> {
    let select =
        "select post, kind from reactions where sender = :sender and post in :posts and active > 0";
    db.all(sql!(select, sender, posts = db::list(posts))).await
}

/// Returns the posts that a user likes, in the order of the likes.
pub(crate) async fn liked_by(
    db: &Db,
    sender: UserId,
    window: Window,
) -> Result<Vec<(Cursor, PostId)>> {
    let select =
        "select id, post from reactions where sender = :sender and kind = :kind and active > 0";
    db.all(page(sql!(select, sender, kind = Reaction::Like), window)).await
}

/// Returns the users who have reacted to a post, in the order of their reactions.
pub(crate) async fn senders(
    db: &Db,
    post: PostId,
    kind: Reaction,
    window: Window,
) -> Result<Vec<(Cursor, UserId)>> {
    let select =
        "select id, sender from reactions where post = :post and kind = :kind and active > 0";
    db.all(page(sql!(select, post, kind), window)).await
}

/// Counts a user's reactions per post author, looking at no more than 500 reactions, newest posts
/// first. Ignores undone reactions and the user's own posts.
pub(crate) async fn favorite_authors(db: &Db, sender: UserId) -> Result<Vec<(UserId, u32)>> {
    let select = sql!(
        "select author, count(*) from (
             select author, active from reactions where sender = :sender
             order by post desc limit 500
         ) newest
         where active > 0 and author <> :sender group by author",
        sender
    );
    db.all(select).await
}
