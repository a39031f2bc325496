//! Stores the generated people of the demo, with many rows per statement.

use serde_json::json;

use super::database::{Write, sql};
use super::posts::to_column;
use super::reactions::{Reaction, decay, nanos};
use super::timelines;
use crate::error::Result;

pub(crate) struct DemoPost {
    pub(crate) id: i64,
    pub(crate) author: i64,
    pub(crate) created: i64,
    pub(crate) text: String,
    pub(crate) liked_by: Vec<i64>,
}

/// Returns whether there are no people. Another node that starts now waits for this transaction.
pub(crate) async fn is_empty(write: &mut Write<'_>) -> Result<bool> {
    write.number(write.locking("select horizon from settings", &[])).await?;
    Ok(write.number(sql("select id from people limit 1", &[])).await?.is_none())
}

pub(crate) async fn add_people(
    write: &mut Write<'_>,
    people: Vec<(i64, String)>,
    created: i64,
) -> Result<()> {
    let rows =
        people.iter().map(|(id, name)| format!("({id}, {}, {created})", quote(name))).collect();
    insert(write, "people(id, name, created)", rows).await
}

pub(crate) async fn add_follows(write: &mut Write<'_>, follows: Vec<(i64, i64)>) -> Result<()> {
    let rows = follows.iter().map(|pair| format!("{pair:?}")).collect();
    insert(write, "follows(follower, followed)", rows).await
}

pub(crate) async fn add_posts(write: &mut Write<'_>, posts: Vec<DemoPost>) -> Result<()> {
    let (mut rows, mut reactions) = (Vec::new(), Vec::new());
    for DemoPost { id, author, created, text, liked_by } in posts {
        let (content, likes) = (quote(&json!({ "text": text }).to_string()), liked_by.len());
        let weight =
            to_column(decay().weight(nanos(created), likes as f64 * Reaction::Like.points()));
        rows.push(format!("({id}, {author}, {created}, {content}, 'pushed', {likes}, {weight})"));
        reactions.extend(
            liked_by.iter().map(|person| format!("({person}, {id}, 'likes', {author}, 1)")),
        );
    }
    insert(write, "posts(id, author, created, content, delivery, likes, weight)", rows).await?;
    insert(write, "reactions(person, post, kind, author, active)", reactions).await
}

/// Derives the counts and the timelines.
pub(crate) async fn finish(write: &mut Write<'_>, people: i64) -> Result<()> {
    for update in [
        "update people set followers = (select count(*) from follows where followed = people.id),
             following = (select count(*) from follows where follower = people.id),
             posts = (select count(*) from posts where author = people.id)",
        "update posts set delivery = 'pulled'
         where author in (select id from people, settings where followers >= pull_from)",
        "update settings set last_post = (select max(id) from posts)",
    ] {
        write.run(sql(update, &[])).await?;
    }
    if write.is_postgres {
        write.run(sql("analyze people, follows, posts, reactions", &[])).await?;
    }
    for after in (0..people).step_by(1000) {
        timelines::insert(write, "follower > $1 and follower <= $1 + 1000", &[after]).await?;
    }
    Ok(())
}

async fn insert(write: &mut Write<'_>, table: &str, rows: Vec<String>) -> Result<()> {
    if !rows.is_empty() {
        let insert = format!("insert into {table} values {}", rows.join(","));
        write.run(sql(&insert, &[]).persistent(false)).await?;
    }
    Ok(())
}

fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
