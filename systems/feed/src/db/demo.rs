//! Stores the generated data of the demo, with many rows per statement.

use common::db::{self, Json, Sql, Tx, sql};
use serde_json::json;
use voussoir::trie::DecayedWeight;

use super::Result;
use super::posts::to_column;
use super::timelines::{self, Batch};
use crate::ids::Cursor;
use crate::post::{Delivery, PostId};
use crate::reactions::Reaction;
use crate::user::UserId;

pub(crate) struct DemoPost {
    pub(crate) id: PostId,
    pub(crate) author: UserId,
    pub(crate) created: i64,
    pub(crate) text: String,
    pub(crate) weight: DecayedWeight,
    pub(crate) likes: Vec<(Cursor, UserId)>,
}

/// Takes the demo's lock, and returns whether there are no users yet. The lock makes another node
/// that starts now wait until this transaction ends.
pub(crate) async fn lock_if_empty(tx: &mut Tx) -> Result<bool> {
    tx.lock("demo").await?;
    tx.one(sql!("select not exists(select 1 from users)")).await
}

pub(crate) async fn insert_users(
    tx: &mut Tx,
    users: Vec<(UserId, String)>,
    created: i64,
) -> Result<()> {
    let rows = db::rows(users.into_iter().map(|(id, name)| (id, name, created)));
    tx.execute(sql!("insert into users(id, name, created) values :rows", rows)).await.map(drop)
}

pub(crate) async fn insert_follows(
    tx: &mut Tx,
    follows: Vec<(Cursor, UserId, UserId)>,
) -> Result<()> {
    let insert = "insert into follows(id, follower, followed) values :rows";
    tx.execute(sql!(insert, rows = db::rows(follows))).await.map(drop)
}

pub(crate) async fn insert_posts(tx: &mut Tx, posts: &[DemoPost]) -> Result<()> {
    let rows = db::rows(posts.iter().map(|post| {
        let content = Json(json!({ "text": post.text }));
        let weight = to_column(post.weight);
        (post.id, post.author, post.created, content, Delivery::Pushed, post.likes.len(), weight)
    }));
    let insert =
        "insert into posts(id, author, created, content, delivery, likes, weight) values :rows";
    tx.execute(sql!(insert, rows)).await?;

    let rows = db::rows(posts.iter().flat_map(|post| {
        post.likes.iter().map(|&(id, fan)| (id, fan, post.id, post.author, Reaction::Like, true))
    }));
    let insert = "insert into reactions(id, sender, post, author, kind, active) values :rows";
    tx.execute(sql!(insert, rows)).await.map(drop)
}

/// Computes the rest of the demo's data from the inserted rows: the users' counts, whether each
/// post is pushed or pulled, and the timelines.
pub(crate) async fn derive_the_rest(tx: &mut Tx) -> Result<()> {
    for statement in [
        // Update PostgreSQL's statistics first. Otherwise, it assumes that the new tables are
        // empty, and chooses query plans that take hours.
        Sql::per_dialect("select 1", "analyze users, follows, posts, reactions"),
        sql!(
            "update users set
                 followers = (select count(*) from follows where followed = users.id),
                 following = (select count(*) from follows where follower = users.id),
                 posts = (select count(*) from posts where author = users.id),
                 last_posted = (select coalesce(max(created), 0) from posts
                                where author = users.id)"
        ),
        sql!(
            "update posts set delivery = 'pulled'
             where author in (select id from users cross join settings
                              where followers >= pull_from)"
        ),
        sql!("update id_sequence set last_id = greatest(last_id, (select max(id) from posts))"),
    ] {
        tx.execute(statement).await?;
    }

    timelines::rebuild(tx, Batch { after: UserId(0), last: None }).await
}
