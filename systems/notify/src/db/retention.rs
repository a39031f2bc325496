//! Finds and deletes old deliveries.

use std::time::Duration;

use common::db::{Db, sql};

use super::Result;
use crate::user::UserName;

pub(crate) async fn users_with_more_than(db: &Db, count: u32) -> Result<Vec<UserName>> {
    db.all(sql!(
        "select recipient from deliveries group by recipient having count(*) > :count",
        count
    ))
    .await
}

/// Deletes a user's old deliveries, and returns how many it deleted. It stops at 1,000, so that
/// other writes get their turn.
///
/// Keeps the newest `kept` deliveries, those that are still waiting to be sent, and those that are
/// part of a digest that is still waiting. Dead letters (failed deliveries) are kept for twice
/// `age`, because they can only be replayed after their last attempt, which can be long after they
/// were created.
pub(crate) async fn delete_some(db: &Db, user: &UserName, age: Duration, kept: u32) -> Result<u64> {
    db.execute(sql!(
        "delete from deliveries where id in array(
             select id from deliveries d
             where recipient = :user and at < now_ms() - :age
                 and id < (select id from deliveries where recipient = :user
                     order by id desc limit 1 offset :kept - 1)
                 and not exists (
                     select 1 from deliveries where id in (d.id, d.digest)
                         and (state in ('queued', 'held')
                             or (state = 'failed' and at >= now_ms() - 2 * :age))
                 )
             limit 1000
         )",
        user,
        age,
        kept
    ))
    .await
}
