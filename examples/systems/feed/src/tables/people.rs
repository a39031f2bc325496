//! People and their follows.

use std::sync::Arc;

use common::time::now;

use super::database::{Tables, Write, sql};
use super::{notifications::notify, timelines};
use crate::error::{FeedError, Result};

/// Limits the work for one page of a feed.
const MAX_FOLLOWING: i64 = 5000;

pub(crate) struct Person {
    pub(crate) id: i64,
    pub(crate) name: String,
    pub(crate) created: i64,
    pub(crate) followers: i64,
    pub(crate) following: i64,
    pub(crate) posts: i64,
}

impl Tables {
    pub(crate) async fn people(&self, ids: Vec<i64>) -> Result<Vec<(i64, Arc<Person>)>> {
        let select =
            "select id, name, created, followers, following, posts from people where id in IDS";
        let person = |(id, name, created, followers, following, posts)| {
            (id, Arc::new(Person { id, name, created, followers, following, posts }))
        };
        Ok(self.rows(self.with_ids(select, &ids)).await?.into_iter().map(person).collect())
    }

    pub(crate) async fn person_named(&self, name: &str) -> Result<Option<i64>> {
        Ok(self.numbers(sql("select id from people where name = $1", &[]).bind(name)).await?.pop())
    }

    /// Returns people whose names begin with `start`.
    pub(crate) async fn search(&self, start: &str, limit: i64) -> Result<Vec<i64>> {
        let select = "select id from (select id, name from people where name >= $2 order by name limit $1) near
                      where substr(name, 1, length($2)) = $2 order by name";
        self.numbers(sql(select, &[limit]).bind(start)).await
    }

    pub(crate) async fn add_person(&self, id: i64, name: &str) -> Result<()> {
        let insert = "insert into people(id, created, name) values ($1, $2, $3) on conflict(name) do nothing";
        self.0.execute(sql(insert, &[id, now()]).bind(name)).await?;
        Ok(())
    }

    pub(crate) async fn followers_among(&self, person: i64, others: &[i64]) -> Result<Vec<i64>> {
        let select = "select follower from follows where follower in IDS and followed = $2";
        self.numbers(self.with_ids(select, others).bind(person)).await
    }

    pub(crate) async fn followed_among(&self, person: i64, others: &[i64]) -> Result<Vec<i64>> {
        let select = "select followed from follows where followed in IDS and follower = $2";
        self.numbers(self.with_ids(select, others).bind(person)).await
    }
}

/// Adds a follower. `id` is a new id for the notification.
pub(crate) async fn follow(
    mut write: Write<'_>,
    id: i64,
    follower: i64,
    author: i64,
) -> Result<()> {
    let insert = "insert into follows(follower, followed) values ($1, $2) on conflict do nothing";
    if change(&mut write, insert, [follower, author], 1).await? {
        timelines::add_author(&mut write, follower, author).await?;
        notify(&mut write, id, author, "follow", follower, 0).await?;
    }
    Ok(())
}

pub(crate) async fn unfollow(mut write: Write<'_>, follower: i64, author: i64) -> Result<()> {
    let delete = "delete from follows where follower = $1 and followed = $2";
    if change(&mut write, delete, [follower, author], -1).await? {
        timelines::remove_author(&mut write, follower, author).await?;
    }
    Ok(())
}

/// Runs a statement on `follows`. If it has an effect, adds `step` to the counts of both people.
async fn change(write: &mut Write<'_>, statement: &str, pair: [i64; 2], step: i64) -> Result<bool> {
    let [follower, author] = pair;
    write.lock_person(follower.min(author)).await?;
    write.lock_person(follower.max(author)).await?;
    if !write.run(sql(statement, &pair)).await? {
        return Ok(false);
    }
    let update =
        "update people set following = following + $2 where id = $1 and following + $2 <= $3";
    if !write.run(sql(update, &[follower, step, MAX_FOLLOWING])).await? {
        return Err(FeedError::Invalid(format!("You can follow at most {MAX_FOLLOWING} people.")));
    }
    write
        .run(sql("update people set followers = followers + $2 where id = $1", &[author, step]))
        .await
}
