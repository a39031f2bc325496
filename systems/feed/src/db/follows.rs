//! Who follows whom.

use common::db::{self, Db, Tx, sql};

use super::timelines::Batch;
use super::{Result, page};
use crate::ids::{Cursor, Window};
use crate::user::UserId;

pub(crate) async fn insert(
    tx: &mut Tx,
    id: Cursor,
    follower: UserId,
    author: UserId,
    shows_boosts: bool,
) -> Result<()> {
    let insert = sql!(
        "insert into follows(id, follower, followed, shows_boosts)
         values (:id, :follower, :author, :shows_boosts)",
        id,
        follower,
        author,
        shows_boosts
    );
    tx.execute(insert).await?;
    count(tx, follower, author, 1).await
}

/// Sets `shows_boosts` on a follow if a value is given, and returns whether the follow exists.
pub(crate) async fn update(
    tx: &mut Tx,
    follower: UserId,
    author: UserId,
    shows_boosts: Option<bool>,
) -> Result<bool> {
    let update = sql!(
        "update follows set shows_boosts = coalesce(:shows_boosts, shows_boosts)
         where follower = :follower and followed = :author",
        shows_boosts,
        follower,
        author
    );
    Ok(tx.execute(update).await? > 0)
}

/// Deletes a follow, and returns whether it existed.
pub(crate) async fn delete(tx: &mut Tx, follower: UserId, author: UserId) -> Result<bool> {
    let delete = "delete from follows where follower = :follower and followed = :author";
    let has_existed = tx.execute(sql!(delete, follower, author)).await? > 0;
    if has_existed {
        count(tx, follower, author, -1).await?;
    }
    Ok(has_existed)
}

async fn count(tx: &mut Tx, follower: UserId, author: UserId, step: i64) -> Result<()> {
    let following = "update users set following = following + :step where id = :follower";
    tx.execute(sql!(following, step, follower)).await?;

    let followers = "update users set followers = followers + :step where id = :author";
    tx.execute(sql!(followers, step, author)).await.map(drop)
}

/// Returns the range of user ids that covers an author's next `size` followers after the id
/// `after`.
pub(crate) async fn next_followers(
    tx: &mut Tx,
    author: UserId,
    after: UserId,
    size: i64,
) -> Result<Batch> {
    let last = sql!(
        "select follower from follows where followed = :author and follower > :after
         order by follower limit 1 offset :size - 1",
        author,
        after,
        size
    );
    Ok(Batch { after, last: tx.optional(last).await? })
}

pub(crate) async fn followers(
    db: &Db,
    user: UserId,
    window: Window,
) -> Result<Vec<(Cursor, UserId)>> {
    db.all(page(sql!("select id, follower from follows where followed = :user", user), window))
        .await
}

pub(crate) async fn following(
    db: &Db,
    user: UserId,
    window: Window,
) -> Result<Vec<(Cursor, UserId)>> {
    db.all(page(sql!("select id, followed from follows where follower = :user", user), window))
        .await
}

/// Returns the users in `others` who follow `user`.
pub(crate) async fn followers_among(
    db: &Db,
    user: UserId,
    others: &[UserId],
) -> Result<Vec<UserId>> {
    let select = "select follower from follows where follower in :others and followed = :user";
    db.all(sql!(select, user, others = db::list(others))).await
}

/// Returns the users in `others` whom `user` follows. Each comes with a flag that says whether
/// `user` sees their boosts.
pub(crate) async fn followed_among(
    db: &Db,
    user: UserId,
    others: &[UserId],
) -> Result<Vec<(UserId, bool)>> {
    let select =
        "select followed, shows_boosts from follows where follower = :user and followed in :others";
    db.all(sql!(select, user, others = db::list(others))).await
}
