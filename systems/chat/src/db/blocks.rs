//! The users that each user has blocked.

use std::collections::BTreeSet;

use common::db::{self, Db, Tx, sql};

use super::Result;
use crate::ids::UserName;

pub(crate) async fn list(db: &Db, blocker: &UserName) -> Result<Vec<UserName>> {
    db.all(sql!("select blocked from blocks where blocker = :blocker order by blocked", blocker))
        .await
}

/// Returns those of `others` who have blocked `user`, or whom `user` has blocked.
pub(crate) async fn between(
    db: &Db,
    user: &UserName,
    others: &BTreeSet<UserName>,
) -> Result<Vec<UserName>> {
    db.all(sql!(
        "select blocker from blocks where blocker in :others and blocked = :user
         union
         select blocked from blocks where blocker = :user and blocked in :others",
        user,
        others = db::list(others)
    ))
    .await
}

/// Returns whether one of two users has blocked the other.
pub(crate) async fn exists(tx: &mut Tx, one: &UserName, other: &UserName) -> Result<bool> {
    tx.one(sql!(
        "select count(*) > 0 from blocks
         where (blocker = :one and blocked = :other) or (blocker = :other and blocked = :one)",
        one,
        other
    ))
    .await
}

/// Adds a block unless it already exists, and returns how many users `blocker` has now blocked.
pub(crate) async fn insert(tx: &mut Tx, blocker: &UserName, user: &UserName) -> Result<usize> {
    // Without the lock, concurrent transactions would not count each other's rows.
    tx.lock(&format!("blocks:{blocker}")).await?;

    let insert = sql!(
        "insert into blocks(blocker, blocked) values (:blocker, :user) on conflict do nothing",
        blocker,
        user
    );
    tx.execute(insert).await?;

    tx.one(sql!("select count(*) from blocks where blocker = :blocker", blocker)).await
}

pub(crate) async fn delete(db: &Db, blocker: &UserName, user: &UserName) -> Result<()> {
    let delete =
        sql!("delete from blocks where blocker = :blocker and blocked = :user", blocker, user);
    db.execute(delete).await.map(drop)
}
