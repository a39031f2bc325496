//! Adds and deletes posts. Replies and boosts are posts too.

use common::jobs::{self, Key};
use common::time::now;
use serde_json::json;

use super::database::{Write, sql};
use super::notifications::notify;
use super::posts::{Content, Post};
use super::reactions::{self, Reaction};
use super::{media, timelines::Task};
use crate::error::{FeedError, Result};

/// With more jobs than this, new posts are pulled, which needs no job.
const MAX_JOBS: i64 = 10_000;

/// The most posts of one author in timelines. It limits the rows that a new follower gets.
const MAX_PUSHED: i64 = 1000;

#[derive(Default)]
pub(crate) struct NewPost {
    pub(crate) id: i64,
    pub(crate) author: i64,
    pub(crate) content: Content,
    pub(crate) media: Vec<i64>,
    pub(crate) reply_to: Option<i64>,
    pub(crate) boost_of: Option<i64>,
    pub(crate) idempotency_key: Option<String>,
}

/// Stores a post together with the job that pushes it. Returns its id, which is an old one for a repeated request.
pub(crate) async fn add(mut write: Write<'_>, mut new: NewPost) -> Result<i64> {
    let followers = write.lock_person(new.author).await?;
    let target = match new.reply_to.or(new.boost_of) {
        Some(id) => Some(write.lock_post(id).await?.ok_or(FeedError::NotFound("post"))?),
        None => None,
    };
    let has_room = has_room(&mut write, new.author).await?;

    // Clients ask for the posts after the newest id that they know, so no smaller id may appear later. This row
    // stays locked until the commit, and a post that was overtaken gets the next free number.
    let update =
        "update settings set last_post = case when $1 > last_post then $1 else last_post + 1 end
                  returning last_post, pull_from";
    let (id, pull_from): (i64, i64) =
        write.row(sql(update, &[new.id])).await?.ok_or(sqlx::Error::RowNotFound)?;
    if let Some(first) = repeated(&mut write, &new, id).await? {
        return Ok(first);
    }

    for &file in &new.media {
        new.content.media.push(media::attach(&mut write, file, new.author).await?);
    }
    let delivery = if followers >= pull_from || !has_room {
        "pulled"
    } else {
        Task::Push { post: id, author: new.author, after: 0 }.add(&mut write).await?;
        "pushing"
    };
    let insert = "insert into posts(id, author, created, content, reply_to, boost_of, delivery)
                  values ($1, $2, $3, $4, $5, $6, $7)";
    let insert = sql(insert, &[id, new.author, now()]).bind(json!(new.content).to_string());
    write.run(insert.bind(new.reply_to).bind(new.boost_of).bind(delivery)).await?;
    write.run(sql("update people set posts = posts + 1 where id = $1", &[new.author])).await?;
    tell_others(&mut write, &new, id, target).await?;
    Ok(id)
}

/// Returns whether the jobs and the timelines have room for another post of an author.
async fn has_room(write: &mut Write<'_>, author: i64) -> Result<bool> {
    let excess = "select coalesce(
                      (select due from jobs limit 1 offset $2),
                      (select id from posts where author = $1 and delivery <> 'pulled'
                       and id > (select horizon from settings) limit 1 offset $3))";
    Ok(write.number(sql(excess, &[author, MAX_JOBS, MAX_PUSHED - 1])).await?.is_none())
}

/// Returns the post that an earlier request with the same meaning has created.
async fn repeated(write: &mut Write<'_>, new: &NewPost, id: i64) -> Result<Option<i64>> {
    if let Some(original) = new.boost_of {
        let select = "select id from posts where boost_of = $1 and author = $2";
        return write.number(sql(select, &[original, new.author])).await;
    }
    let Some(key) = &new.idempotency_key else { return Ok(None) };
    match jobs::first_time(write.connection, &new.author.to_string(), key, &id.to_string()).await? {
        Key::New => Ok(None),
        Key::Used(first) => first.parse().map(Some).map_err(FeedError::unavailable),
    }
}

async fn tell_others(
    write: &mut Write<'_>,
    new: &NewPost,
    id: i64,
    target: Option<Post>,
) -> Result<()> {
    if let Some(target) = target {
        let (reaction, kind, shown) = match new.boost_of {
            Some(original) => (Reaction::Boost, "reblog", original),
            None => (Reaction::Reply, "mention", id),
        };
        reactions::add(write, new.author, &target, reaction).await?;
        notify(write, new.id, target.author, kind, new.author, shown).await?;
    }
    for (person, _) in &new.content.mentions {
        notify(write, new.id, *person, "mention", new.author, id).await?;
    }
    Ok(())
}

/// Deletes a post of `author`, if it exists. Jobs remove its boosts and its rows in timelines.
pub(crate) async fn delete(mut write: Write<'_>, author: i64, id: i64) -> Result<()> {
    write.lock_person(author).await?;
    let Some(post) = write.lock_post(id).await? else { return Ok(()) };
    if post.author != author {
        return Err(FeedError::Forbidden("Only the author can delete a post."));
    }
    if let Some(target) = post.reply_to.or(post.boost_of) {
        let reaction = if post.boost_of.is_some() { Reaction::Boost } else { Reaction::Reply };
        write.lock_post(target).await?;
        reactions::remove(&mut write, author, target, reaction).await?;
    }
    write.run(sql("delete from posts where id = $1", &[id])).await?;
    write.run(sql("delete from reactions where post = $1", &[id])).await?;
    write.run(sql("delete from notifications where post = $1", &[id])).await?;
    write.run(sql("update people set posts = posts - 1 where id = $1", &[author])).await?;
    for file in &post.content.media {
        media::discard(&mut write, file.id).await?;
    }
    if !post.is_pulled {
        Task::Retract { post: id, author, after: 0 }.add(&mut write).await?;
    }
    if post.boosts > 0 {
        Task::DeleteBoosts { post: id }.add(&mut write).await?;
    }
    Ok(())
}

/// Deletes one boost of a deleted post, and adds the job for the next one.
pub(crate) async fn delete_boost(mut write: Write<'_>, post: i64) -> Result<()> {
    let select = sql("select author, id from posts where boost_of = $1 limit 1", &[post]);
    let Some((author, id)) = write.row(select).await? else { return Ok(()) };
    Task::DeleteBoosts { post }.add(&mut write).await?;
    delete(write, author, id).await
}
