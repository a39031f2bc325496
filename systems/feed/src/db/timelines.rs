//! The queries for timelines. Once all jobs are done, a user's timeline contains exactly those
//! posts in the `fanned_out` view whose authors the user follows.

use common::db::{self, Db, Sql, Tx, sql};
use serde::Serialize;

use super::Result;
use crate::ids::Window;
use crate::post::{Delivery, PostId};
use crate::user::UserId;

/// Selects the posts that are read directly from the followed authors (pulled), rather than from
/// the reader's stored timeline.
#[derive(Clone, Copy)]
pub(crate) enum Pull {
    NotPushed,
    Everything,
}

/// Builds the SQL for [`merge`]. `$direction` and `$condition` are written into the SQL text
/// instead of being bound as parameters, because the database needs them to choose its indexes.
#[rustfmt::skip]
macro_rules! merge {
    (order by id $direction:literal, pull where $condition:literal) => {
        concat!(
            "with own as (
                 select id from visible
                 where author = :reader and id > :after and id < :before
                 order by id ", $direction, " limit :limit
             ),
             pushed as (
                 select post as id from timelines
                 where reader = :reader and post > :after and post < :before
                     -- Skips deleted posts, and the boosts that the reader has turned off.
                     and 1 = (
                         select case when boost_of is null then 1 else (
                             select shows_boosts from follows
                             where follower = :reader and followed = visible.author
                         ) end
                         from visible where visible.id = post
                     )
                 order by post ", $direction, " limit :limit
             ),
             pulled as (
                 select posts.id from follows cross join posts
                 where follower = :reader and posts.id in array(
                     select id from visible
                     where author = followed and ", $condition, " and id > :after and id < :before
                         and (boost_of is null or shows_boosts = 1)
                     order by id ", $direction, " limit :limit
                 )
             )
             select id from own union select id from pushed union select id from pulled
             order by id ", $direction, " limit :limit"
        )
    };
}

/// Returns one page of the reader's home feed. The page merges the reader's own posts, the posts
/// pushed to the reader's timeline, and the posts that `pull` selects from followed authors.
pub(crate) async fn merge(
    db: &Db,
    reader: UserId,
    window: Window,
    pull: Pull,
) -> Result<Vec<PostId>> {
    let Window { after, before, limit, is_forward } = window;
    let select = match (pull, is_forward) {
        (Pull::NotPushed, false) => merge!(order by id "desc", pull where "delivery <> 'pushed'"),
        (Pull::NotPushed, true) => merge!(order by id "asc", pull where "delivery <> 'pushed'"),
        (Pull::Everything, false) => merge!(order by id "desc", pull where "true"),
        (Pull::Everything, true) => merge!(order by id "asc", pull where "true"),
    };
    db.all(sql!(select, reader, after, before, limit)).await
}

/// The inputs that decide whether an author's next post is pushed to the followers' timelines, or
/// pulled when they read their feeds.
pub(crate) struct Pressure {
    pub(crate) pull_from: i64,
    pub(crate) has_many_jobs: bool,
    pub(crate) has_many_posts: bool,
}

db::from_row!(Pressure { pull_from, has_many_jobs, has_many_posts });

pub(crate) async fn pressure(
    tx: &mut Tx,
    author: UserId,
    queue: &str,
    max_jobs: i64,
    max_posts: i64,
) -> Result<Pressure> {
    // Use `offset` to test whether there are too many jobs or posts. It stops reading at the
    // maximum, whereas `count(*)` would read all rows.
    let select = sql!(
        "select pull_from,
             (select 1 from jobs where queue = :queue and dead = 0 limit 1 offset :max_jobs)
                 is not null as has_many_jobs,
             (select 1 from fanned_out where author = :author limit 1 offset :max_posts - 1)
                 is not null as has_many_posts
         from settings",
        queue,
        max_jobs,
        author,
        max_posts
    );
    tx.one(select).await
}

/// The range of users that one transaction processes: those with ids above `after`, up to and
/// including `last`.
#[derive(Clone, Copy)]
pub(crate) struct Batch {
    pub(crate) after: UserId,
    /// `None` for the final batch, which has all remaining users.
    pub(crate) last: Option<UserId>,
}

impl Batch {
    fn bounds(self) -> (UserId, UserId) {
        (self.after, self.last.unwrap_or(UserId(i64::MAX)))
    }
}

/// Adds a post to the timelines of a batch of its author's followers, unless the post has been
/// deleted.
pub(crate) async fn add_post(
    tx: &mut Tx,
    post: PostId,
    author: UserId,
    followers: Batch,
) -> Result<()> {
    let (after, last) = followers.bounds();
    let insert = sql!(
        "insert into timelines(reader, post, author)
         select follower, fanned_out.id, author from fanned_out cross join follows
         where fanned_out.id = :post and followed = :author
           and follower > :after and follower <= :last
         on conflict do nothing",
        post,
        author,
        after,
        last
    );
    tx.execute(insert).await.map(drop)
}

pub(crate) async fn remove_post(
    tx: &mut Tx,
    post: PostId,
    author: UserId,
    followers: Batch,
) -> Result<()> {
    let (after, last) = followers.bounds();
    let delete = sql!(
        "delete from timelines where post = :post and reader in (
             select follower from follows
             where followed = :author and follower > :after and follower <= :last
         )",
        post,
        author,
        after,
        last
    );
    tx.execute(delete).await.map(drop)
}

/// Backfills the timeline of a new follower.
pub(crate) async fn add_author(tx: &mut Tx, reader: UserId, author: UserId) -> Result<()> {
    let insert = sql!(
        "insert into timelines(reader, post, author)
         select :reader, id, author from fanned_out where author = :author
         on conflict do nothing",
        reader,
        author
    );
    tx.execute(insert).await.map(drop)
}

/// Removes an author's posts from a reader's timeline. The query looks up the author's posts first,
/// because scanning the whole timeline for them would hold up other writes.
pub(crate) async fn remove_author(tx: &mut Tx, reader: UserId, author: UserId) -> Result<()> {
    let recent = sql!(
        "delete from timelines where reader = :reader and post in array(
             select id from fanned_out where author = :author
             union all
             select post from retractions where author = :author
         )",
        reader,
        author
    );
    tx.execute(recent).await?;

    // The `fanned_out` view omits old posts, those with ids up to `horizon`. So also delete all old
    // posts from this timeline, which `trim` would do anyway. This statement must run second, or we
    // could miss posts if `horizon` advances between the two statements.
    let old =
        "delete from timelines where reader = :reader and post <= (select horizon from settings)";
    tx.execute(sql!(old, reader)).await.map(drop)
}

/// Records that a deleted post still has to be removed from timelines (retracted).
pub(crate) async fn begin_retraction(tx: &mut Tx, post: PostId, author: UserId) -> Result<()> {
    let insert = "insert into retractions(author, post) values (:author, :post)";
    tx.execute(sql!(insert, author, post)).await.map(drop)
}

pub(crate) async fn end_retraction(tx: &mut Tx, post: PostId, author: UserId) -> Result<()> {
    let delete = "delete from retractions where author = :author and post = :post";
    tx.execute(sql!(delete, author, post)).await.map(drop)
}

/// Locks all timelines against writes (but not reads), and returns the next batch of `size` users.
pub(crate) async fn lock_next(tx: &mut Tx, after: UserId, size: i64) -> Result<Batch> {
    // Other timeline writes lock the row of the post's author. A batch of timelines has too many
    // authors for that, so lock the whole table.
    tx.execute(Sql::per_dialect("select 1", "lock table timelines in exclusive mode")).await?;

    let last = "select id from users where id > :after order by id limit 1 offset :size - 1";
    Ok(Batch { after, last: tx.optional(sql!(last, after, size)).await? })
}

/// Removes old posts, those with ids up to `settings.horizon`, from a batch of timelines. The query
/// lists the readers instead of using a range, so that the database reads only the rows that it
/// deletes.
pub(crate) async fn trim(tx: &mut Tx, readers: Batch) -> Result<()> {
    let (after, last) = readers.bounds();
    let delete = sql!(
        "delete from timelines
         where reader in array(select id from users where id > :after and id <= :last)
             and post <= (select horizon from settings)",
        after,
        last
    );
    tx.execute(delete).await.map(drop)
}

pub(crate) async fn rebuild(tx: &mut Tx, readers: Batch) -> Result<()> {
    let (after, last) = readers.bounds();
    let delete = "delete from timelines where reader > :after and reader <= :last";
    tx.execute(sql!(delete, after, last)).await?;

    let insert = sql!(
        "insert into timelines(reader, post, author)
         select follower, fanned_out.id, author from follows cross join fanned_out
         where author = followed and follower > :after and follower <= :last",
        after,
        last
    );
    tx.execute(insert).await.map(drop)
}

/// The progress of a post's fan-out.
#[derive(Serialize)]
pub(crate) struct Reach {
    delivery: Delivery,
    followers: i64,
    timelines: i64,
}

db::from_row!(Reach { delivery, followers, timelines });

pub(crate) async fn reach(db: &Db, post: PostId) -> Result<Option<Reach>> {
    let select = sql!(
        "select delivery, followers, (
             select count(*) from follows cross join timelines
             where followed = posts.author and reader = follower and post = :post
         ) as timelines
         from posts join users on users.id = author where posts.id = :post",
        post
    );
    db.optional(select).await
}
