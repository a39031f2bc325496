//! Likes, boosts, and replies: their counts, and their weight for the ranking.

use std::time::Duration;

use common::time::now;
use voussoir::trie::{Decay, Nanos};

use super::database::{Tables, Write, sql};
use super::notifications::notify;
use super::posts::{Post, to_column};
use crate::error::{FeedError, Result};

/// Returns the rate at which posts and reactions fade. Stored weights depend on it.
pub(crate) fn decay() -> Decay {
    Decay::half_life(Duration::from_secs(6 * 3600)).expect("the half-life is not zero")
}

/// Converts a stored time.
pub(crate) fn nanos(millis: i64) -> Nanos {
    Nanos::from_millis(millis.try_into().unwrap_or(0))
}

#[derive(Clone, Copy)]
pub(crate) enum Reaction {
    Like,
    Boost,
    Reply,
}

impl Reaction {
    /// Returns the column of `posts` with the count, which is also the `kind` in `reactions`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Like => "likes",
            Self::Boost => "boosts",
            Self::Reply => "replies",
        }
    }

    /// Returns the value for the ranking, in which a new post has 1 point.
    pub(crate) fn points(self) -> f64 {
        match self {
            Self::Like => 0.5,
            Self::Boost | Self::Reply => 1.0,
        }
    }
}

impl Tables {
    /// Returns the reactions of a person to these posts, each as the post and the name of the reaction.
    pub(crate) async fn reactions(&self, person: i64, posts: &[i64]) -> Result<Vec<(i64, String)>> {
        let select =
            "select post, kind from reactions where post in IDS and person = $2 and active > 0";
        self.rows(self.with_ids(select, posts).bind(person)).await
    }

    /// Returns authors, each with its number among the newest 500 reactions of a person.
    pub(crate) async fn favorite_authors(&self, person: i64) -> Result<Vec<(i64, i64)>> {
        let select = "select author, count(*) from
                          (select author, active from reactions where person = $1 order by post desc limit 500) newest
                      where active > 0 and author <> $1 group by author";
        self.rows(sql(select, &[person])).await
    }
}

/// Adds a like, unless it exists. `id` is a new id for the notification.
pub(crate) async fn like(mut write: Write<'_>, id: i64, person: i64, post: i64) -> Result<()> {
    let post = write.lock_post(post).await?.ok_or(FeedError::NotFound("post"))?;
    remove(&mut write, person, post.id, Reaction::Like).await?;
    add(&mut write, person, &post, Reaction::Like).await?;
    notify(&mut write, id, post.author, "favourite", person, post.id).await
}

pub(crate) async fn unlike(mut write: Write<'_>, person: i64, post: i64) -> Result<()> {
    write.lock_post(post).await?;
    remove(&mut write, person, post, Reaction::Like).await
}

/// Counts a reaction to a locked post. Only the first reaction of a kind by another person adds weight.
pub(super) async fn add(
    write: &mut Write<'_>,
    person: i64,
    post: &Post,
    reaction: Reaction,
) -> Result<()> {
    let (name, mut weight) = (reaction.name(), post.weight);
    let again =
        "update reactions set active = active + 1 where person = $1 and post = $2 and kind = $3";
    if !write.run(sql(again, &[person, post.id]).bind(name)).await? {
        let insert =
            "insert into reactions(person, post, author, kind, active) values ($1, $2, $3, $4, 1)";
        write.run(sql(insert, &[person, post.id, post.author]).bind(name)).await?;
        if person != post.author {
            weight = Some(decay().add(nanos(now()), weight, reaction.points()));
        }
    }
    let update = format!("update posts set {name} = {name} + 1, weight = $2 where id = $1");
    write.run(sql(&update, &[post.id]).bind(weight.map(to_column))).await.map(drop)
}

/// Takes back a reaction to a locked post, if there is one.
pub(super) async fn remove(
    write: &mut Write<'_>,
    person: i64,
    post: i64,
    reaction: Reaction,
) -> Result<()> {
    let name = reaction.name();
    let update = "update reactions set active = active - 1
                  where person = $1 and post = $2 and kind = $3 and active > 0";
    if write.run(sql(update, &[person, post]).bind(name)).await? {
        write
            .run(sql(&format!("update posts set {name} = {name} - 1 where id = $1"), &[post]))
            .await?;
    }
    Ok(())
}
