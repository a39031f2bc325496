//! Users, and the queries that find them.

use common::db::{self, Db, Tx, sql};
use common::time::now;

use super::Result;
use crate::user::{User, UserId};

#[derive(Clone, Copy)]
pub(crate) struct Totals {
    pub(crate) users: i64,
    pub(crate) posts: i64,
}

db::from_row!(Totals { users, posts });

/// The offset and the size of a page of results, for lists that are not paged with a cursor.
#[derive(Clone, Copy)]
pub(crate) struct Range {
    pub(crate) offset: u16,
    pub(crate) limit: u16,
}

pub(crate) async fn insert_unless_named(tx: &mut Tx, id: UserId, name: &str) -> Result<()> {
    let insert = sql!(
        "insert into users(id, name, created) values (:id, :name, :now)
         on conflict(name) do nothing",
        id,
        name,
        now = now()
    );
    tx.execute(insert).await.map(drop)
}

pub(crate) async fn lock(tx: &mut Tx, id: UserId) -> Result<Option<User>> {
    tx.optional(sql!("select * from users where id = :id for update", id)).await
}

pub(crate) async fn by_ids(db: &Db, ids: &[UserId]) -> Result<Vec<User>> {
    db.all(sql!("select * from users where id in :ids", ids = db::list(ids))).await
}

pub(crate) async fn named(db: &Db, name: &str) -> Result<Option<UserId>> {
    db.optional(sql!("select id from users where name = :name", name)).await
}

/// Returns the users whose names begin with `prefix`.
pub(crate) async fn search(db: &Db, prefix: &str, range: Range) -> Result<Vec<UserId>> {
    // Seek with `name >= :prefix` and filter afterward. Unlike `like`, this can use the index with
    // any collation.
    let select = sql!(
        "select id from (
             select id, name from users where name >= :prefix
             order by name limit :limit offset :offset
         ) near
         where substr(name, 1, length(:prefix)) = :prefix order by name",
        prefix,
        limit = range.limit,
        offset = range.offset
    );
    db.all(select).await
}

/// Like [`search`], but returns only users that `follower` follows.
pub(crate) async fn search_followed(
    db: &Db,
    follower: UserId,
    prefix: &str,
    range: Range,
) -> Result<Vec<UserId>> {
    let select = sql!(
        "select users.id from follows join users on users.id = followed
         where follower = :follower and substr(name, 1, length(:prefix)) = :prefix
         order by name limit :limit offset :offset",
        follower,
        prefix,
        limit = range.limit,
        offset = range.offset
    );
    db.all(select).await
}

pub(crate) async fn newest(db: &Db, Range { offset, limit }: Range) -> Result<Vec<UserId>> {
    let select = "select id from users order by id desc limit :limit offset :offset";
    db.all(sql!(select, limit, offset)).await
}

/// Returns a page of users, starting with those who have posted most recently.
pub(crate) async fn active(db: &Db, Range { offset, limit }: Range) -> Result<Vec<UserId>> {
    let select =
        "select id from users order by last_posted desc, id desc limit :limit offset :offset";
    db.all(sql!(select, limit, offset)).await
}

pub(crate) async fn totals(db: &Db) -> Result<Totals> {
    let select =
        "select count(*) as users, cast(coalesce(sum(posts), 0) as bigint) as posts from users";
    db.one(sql!(select)).await
}

/// Returns a histogram of follower counts, as pairs of a count and the number of users who have
/// that many followers.
pub(crate) async fn audiences(db: &Db) -> Result<Vec<(i64, i64)>> {
    db.all(sql!("select followers, count(*) from users group by followers order by followers"))
        .await
}
