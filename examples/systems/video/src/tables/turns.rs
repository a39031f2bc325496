//! Shares the workers: at most one video of each person has a job. The next one gets its job when that one ends, so it
//! waits behind the videos of all other people.

use common::db::Tx;
use common::jobs;

use super::queues::Saga;
use crate::id::Id;

pub(super) const TABLE: &str = "create table turns(owner text primary key, video text unique)";

/// Adds a job for the oldest waiting video of a person, unless another video of that person has one.
pub(super) async fn begin(db: &mut Tx, owner: &str) -> sqlx::Result<()> {
    // With the lock, a turn that ends at the same time cannot miss a video that begins to wait.
    const LOCK: &str =
        "insert into turns(owner) values ($1) on conflict(owner) do update set owner = $1";
    const BEGIN: &str = "update turns set video = \
        (select id from videos where owner = $1 and state = 'waiting' order by number limit 1) \
        where owner = $1 and video is null returning video";
    sqlx::query(LOCK).bind(owner).execute(&mut *db).await?;
    match sqlx::query_scalar(BEGIN).bind(owner).fetch_optional(&mut *db).await? {
        Some(Some::<String>(id)) => Ok(jobs::enqueue(db, &Saga(Id::known(id))).await?),
        _ => Ok(()),
    }
}

/// Passes the turn of a video, if it has one, to the next video of its owner.
pub(super) async fn end(db: &mut Tx, id: &Id) -> sqlx::Result<()> {
    let update =
        sqlx::query_scalar("update turns set video = null where video = $1 returning owner");
    match update.bind(id.to_string()).fetch_optional(&mut *db).await? {
        Some::<String>(owner) => begin(db, &owner).await,
        None => Ok(()),
    }
}
