//! Writes timelines. Once the jobs are done, a timeline contains exactly the rows of [`ROWS`].

use common::jobs::{self, Job};
use serde::{Deserialize, Serialize};

use super::database::{Write, sql};
use crate::error::Result;

/// The number of followers that one job serves. Other writes get their turn between two jobs.
const FOLLOWERS: i64 = 1000;

/// The number of whole timelines that one transaction changes.
const PEOPLE: i64 = 200;

/// The rows that belong into timelines.
const ROWS: &str = "select follower, id, author from follows cross join posts
                    where author = followed and delivery <> 'pulled' and id > (select horizon from settings)";

/// The payload of a job. A job serves some people with ids above `after`, and adds the job for the next ones.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Task {
    Push { post: i64, author: i64, after: i64 },
    Retract { post: i64, author: i64, after: i64 },
    Trim { after: i64 },
    DeleteBoosts { post: i64 },
}

impl Job for Task {
    const QUEUE: &str = "timelines";

    fn frees_space(&self) -> bool {
        !matches!(self, Self::Push { .. })
    }
}

impl Task {
    pub(super) async fn add(self, write: &mut Write<'_>) -> Result<()> {
        Ok(jobs::enqueue(write.connection, &self).await?)
    }
}

/// Adds a post to the next timelines. After the last one, readers no longer pull the post.
pub(crate) async fn push(mut write: Write<'_>, post: i64, author: i64, after: i64) -> Result<()> {
    let last = next_followers(&mut write, author, after).await?;
    let among = "id = $1 and followed = $2 and follower > $3 and follower <= $4";
    insert(&mut write, among, &[post, author, after, last.unwrap_or(i64::MAX)]).await?;
    match last {
        Some(after) => Task::Push { post, author, after }.add(&mut write).await,
        None => write
            .run(sql("update posts set delivery = 'pushed' where id = $1", &[post]))
            .await
            .map(drop),
    }
}

/// Removes a deleted post from the next timelines.
pub(crate) async fn retract(
    mut write: Write<'_>,
    post: i64,
    author: i64,
    after: i64,
) -> Result<()> {
    let last = next_followers(&mut write, author, after).await?;
    let delete = "delete from timelines where post = $1 and person in
                  (select follower from follows where followed = $2 and follower > $3 and follower <= $4)";
    write.run(sql(delete, &[post, author, after, last.unwrap_or(i64::MAX)])).await?;
    let Some(after) = last else { return Ok(()) };
    Task::Retract { post, author, after }.add(&mut write).await
}

pub(super) async fn add_author(write: &mut Write<'_>, person: i64, author: i64) -> Result<()> {
    insert(write, "follower = $1 and followed = $2", &[person, author]).await
}

pub(super) async fn remove_author(write: &mut Write<'_>, person: i64, author: i64) -> Result<()> {
    let delete = "delete from timelines where person = $1 and author = $2";
    write.run(sql(delete, &[person, author])).await.map(drop)
}

/// Makes readers pull the posts before a time, and adds the job that removes those posts from the timelines.
pub(crate) async fn move_horizon(mut write: Write<'_>, time: i64) -> Result<()> {
    let select = "select id from posts where created < $1 order by created desc, id desc limit 1";
    if let Some(post) = write.number(sql(select, &[time])).await?
        && write.run(sql("update settings set horizon = $1 where horizon < $1", &[post])).await?
    {
        Task::Trim { after: 0 }.add(&mut write).await?;
    }
    Ok(())
}

/// Removes the posts up to the horizon from the next timelines.
pub(crate) async fn trim(mut write: Write<'_>, after: i64) -> Result<()> {
    let Some(last) = next_people(&mut write, after).await? else { return Ok(()) };
    let delete = "delete from timelines
                  where person > $1 and person <= $2 and post <= (select horizon from settings)";
    write.run(sql(delete, &[after, last])).await?;
    Task::Trim { after: last }.add(&mut write).await
}

/// Makes the next timelines again. Returns the last of their people, or `None` at the end.
pub(crate) async fn rebuild(mut write: Write<'_>, after: i64) -> Result<Option<i64>> {
    let Some(last) = next_people(&mut write, after).await? else { return Ok(None) };
    write
        .run(sql("delete from timelines where person > $1 and person <= $2", &[after, last]))
        .await?;
    insert(&mut write, "follower > $1 and follower <= $2", &[after, last]).await?;
    Ok(Some(last))
}

/// Adds the missing rows that meet a condition.
pub(super) async fn insert(write: &mut Write<'_>, condition: &str, numbers: &[i64]) -> Result<()> {
    let insert = format!(
        "insert into timelines(person, post, author) {ROWS} and {condition} on conflict do nothing"
    );
    write.run(sql(&insert, numbers)).await.map(drop)
}

/// Returns the last follower for this job, or `None` if the job serves all remaining ones.
async fn next_followers(write: &mut Write<'_>, author: i64, after: i64) -> Result<Option<i64>> {
    // Without the lock, a person who unfollows at this moment could keep the post.
    write.lock_person(author).await?;
    let select = "select follower from follows where followed = $1 and follower > $2
                  order by follower limit 1 offset $3";
    write.number(sql(select, &[author, after, FOLLOWERS - 1])).await
}

/// Returns the last person for this transaction, or `None` if no person is left.
async fn next_people(write: &mut Write<'_>, after: i64) -> Result<Option<i64>> {
    if write.is_postgres {
        // These timelines have too many authors to lock each of them. Reads continue.
        write.run(sql("lock table timelines in exclusive mode", &[])).await?;
    }
    let select =
        "select max(id) from (select id from people where id > $1 order by id limit $2) batch";
    write.number(sql(select, &[after, PEOPLE])).await
}
