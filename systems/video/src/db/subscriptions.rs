//! Database queries for subscriptions.

use common::db::{Db, sql};

use super::{Result, lock_user};
use crate::ids::UserName;

pub(crate) const MAX_PER_USER: u32 = 1000;

/// Adds a subscription. Returns false if the subscriber has too many other subscriptions.
pub(crate) async fn insert(db: &Db, subscriber: &UserName, owner: &UserName) -> Result<bool> {
    let mut tx = db.begin().await?;
    lock_user(&mut tx, subscriber).await?;

    let others = sql!(
        "select count(*) from subscriptions where subscriber = :subscriber and owner <> :owner",
        subscriber,
        owner
    );
    if tx.one::<u32>(others).await? >= MAX_PER_USER {
        return Ok(false);
    }

    let insert = sql!(
        "insert into subscriptions(subscriber, owner) values (:subscriber, :owner)
         on conflict do nothing",
        subscriber,
        owner
    );
    tx.execute(insert).await?;
    tx.commit().await?;
    Ok(true)
}

pub(crate) async fn delete(db: &Db, subscriber: &UserName, owner: &UserName) -> Result<()> {
    let delete = sql!(
        "delete from subscriptions where subscriber = :subscriber and owner = :owner",
        subscriber,
        owner
    );
    db.execute(delete).await.map(drop)
}

pub(crate) async fn exists(db: &Db, subscriber: &UserName, owner: &UserName) -> Result<bool> {
    db.one(sql!(
        "select count(*) from subscriptions where subscriber = :subscriber and owner = :owner",
        subscriber,
        owner
    ))
    .await
}
