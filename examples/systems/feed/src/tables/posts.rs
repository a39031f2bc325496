//! Reads posts and threads.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sqlx::{FromRow, Row, any::AnyRow};
use voussoir::trie::DecayedWeight;

use super::database::{Tables, Write, sql};
use super::media::Media;
use crate::error::Result;

pub(crate) struct Post {
    pub(crate) id: i64,
    pub(crate) author: i64,
    pub(crate) created: i64,
    pub(crate) content: Content,
    pub(crate) reply_to: Option<i64>,
    pub(crate) boost_of: Option<i64>,
    pub(crate) is_pulled: bool,
    pub(crate) likes: i64,
    pub(crate) boosts: i64,
    pub(crate) replies: i64,
    pub(crate) weight: Option<DecayedWeight>,
}

/// The parts of a post that never change, and that no statement looks at.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Content {
    pub(crate) text: String,
    pub(crate) warning: String,
    pub(crate) sensitive: bool,
    pub(crate) language: Option<String>,
    pub(crate) reply_to_person: Option<i64>,
    pub(crate) mentions: Vec<(i64, String)>,
    pub(crate) media: Vec<Media>,
}

impl FromRow<'_, AnyRow> for Post {
    fn from_row(row: &AnyRow) -> sqlx::Result<Self> {
        let content = serde_json::from_str(&row.try_get::<String, _>("content")?);
        Ok(Self {
            id: row.try_get("id")?,
            author: row.try_get("author")?,
            created: row.try_get("created")?,
            content: content.map_err(|error| sqlx::Error::Decode(error.into()))?,
            reply_to: row.try_get("reply_to")?,
            boost_of: row.try_get("boost_of")?,
            is_pulled: row.try_get::<String, _>("delivery")? == "pulled",
            likes: row.try_get("likes")?,
            boosts: row.try_get("boosts")?,
            replies: row.try_get("replies")?,
            weight: row.try_get::<Option<i64>, _>("weight")?.map(from_column),
        })
    }
}

/// Converts a weight of `Decay` to a `bigint` with the same order.
pub(super) fn to_column(weight: DecayedWeight) -> i64 {
    (weight.to_bits() ^ (1 << 63)).cast_signed()
}

fn from_column(weight: i64) -> DecayedWeight {
    DecayedWeight::from_bits(weight.cast_unsigned() ^ (1 << 63))
}

impl Tables {
    pub(crate) async fn posts(&self, ids: Vec<i64>) -> Result<Vec<(i64, Arc<Post>)>> {
        let posts = self.rows::<Post>(self.with_ids("select * from posts where id in IDS", &ids));
        Ok(posts.await?.into_iter().map(|post| (post.id, Arc::new(post))).collect())
    }

    pub(crate) async fn boost_by(&self, person: i64, post: i64) -> Result<Option<i64>> {
        let select = "select id from posts where boost_of = $1 and author = $2";
        Ok(self.numbers(sql(select, &[post, person])).await?.pop())
    }

    /// Returns the nearest 40 posts above a reply, the oldest first.
    pub(crate) async fn ancestors(&self, post: i64) -> Result<Vec<i64>> {
        let select = "with recursive above(post, depth) as (
                          select reply_to, 1 from posts where id = $1 union all
                          select reply_to, depth + 1 from above join posts on id = post where depth < 40)
                      select post from above where post is not null order by post";
        self.numbers(sql(select, &[post])).await
    }

    /// Returns the nearest 500 replies below a post. Each is followed by its own replies.
    pub(crate) async fn descendants(&self, post: i64) -> Result<Vec<i64>> {
        let select = "with recursive below(post, parent) as (
                          select id, reply_to from posts where reply_to = $1 union all
                          select id, reply_to from below join posts on reply_to = post)
                      select * from (select * from below limit 500) nearest order by post desc";
        let replies: Vec<(i64, i64)> = self.rows(sql(select, &[post])).await?;
        let (mut stack, mut thread) = (vec![post], Vec::new());
        while let Some(next) = stack.pop() {
            thread.push(next);
            stack.extend(replies.iter().filter(|(_, parent)| *parent == next).map(|(id, _)| id));
        }
        Ok(thread.split_off(1))
    }
}

impl Write<'_> {
    /// Locks a post and its reactions, and returns the post if it exists.
    pub(super) async fn lock_post(&mut self, id: i64) -> Result<Option<Post>> {
        self.changed.posts.push(id);
        self.row(self.locking("select * from posts where id = $1", &[id])).await
    }
}
