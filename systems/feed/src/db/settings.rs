//! The tables that have one row: the settings of the fan-out, and the sequence of ids.

use std::time::Duration;

use common::db::{Db, Tx, sql};

use super::Result;
use crate::ids::Cursor;

pub(crate) async fn pull_from(db: &Db) -> Result<i64> {
    db.one(sql!("select pull_from from settings")).await
}

/// Sets the follower count at which an author's new posts are pulled by readers instead of pushed
/// to timelines. This applies to all nodes. Existing posts stay pushed or pulled as they were, so
/// no timeline changes.
pub(crate) async fn set_pull_from(db: &Db, followers: u32) -> Result<()> {
    db.execute(sql!("update settings set pull_from = :followers", followers)).await.map(drop)
}

/// Returns the horizon. Posts with ids up to the horizon are old enough to be removed from
/// timelines.
pub(crate) async fn horizon(db: &Db) -> Result<Cursor> {
    db.one(sql!("select horizon from settings")).await
}

/// Moves the horizon forward to the last post before `time`, and returns whether it has moved.
/// Posts up to the horizon are old enough to be removed from timelines.
pub(crate) async fn move_horizon(tx: &mut Tx, time: i64) -> Result<bool> {
    let update = sql!(
        "with newest as (select id from posts where created < :time
                         order by created desc, id desc limit 1)
         update settings set horizon = newest.id from newest where horizon < newest.id",
        time
    );
    Ok(tx.execute(update).await? > 0)
}

/// Locks the id sequence, and returns the next id. The id is based on the database's clock, so that
/// a node with a wrong clock cannot make the sequence jump far ahead.
pub(crate) async fn next_id(tx: &mut Tx, epoch: Duration, ids_per_millisecond: i64) -> Result<i64> {
    let update = sql!(
        "update id_sequence
         set last_id = greatest(last_id + 1, (now_ms() - :epoch) * :ids_per_millisecond)
         returning last_id",
        epoch,
        ids_per_millisecond
    );
    tx.one(update).await
}
