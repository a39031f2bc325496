//! The open digest of each user, and the deliveries in a digest.

use common::db::{Db, Sql, Tx, sql};

use super::Result;
use crate::delivery::{Delivery, DeliveryId};
use crate::user::UserName;

/// Counts one more message in a user's open digest. If there is none, opens one with the id `new`.
/// Returns the digest's id and size.
///
/// The row stays locked until the commit. Otherwise, a delivery could join a digest that has just
/// been sent.
pub(crate) async fn grow(
    tx: &mut Tx,
    user: &UserName,
    new: &DeliveryId,
) -> Result<(DeliveryId, u32)> {
    tx.one(sql!(
        "insert into digests(recipient, id, size) values (:user, :new, 1)
         on conflict(recipient) do update set size = digests.size + 1
         returning id, size",
        user,
        new
    ))
    .await
}

pub(crate) async fn add_member(
    tx: &mut Tx,
    digest: &DeliveryId,
    member: &DeliveryId,
) -> Result<()> {
    let update = sql!(
        "update deliveries set state = 'digested', digest = :digest
         where id = :member and state in ('queued', 'failed')",
        digest,
        member
    );
    tx.execute(update).await.map(drop)
}

/// Closes a digest, so that no more deliveries can join it.
pub(crate) fn close(user: &UserName, digest: &DeliveryId) -> Sql {
    sql!("delete from digests where recipient = :user and id = :digest", user, digest)
}

pub(crate) async fn set_content(
    db: &Db,
    Delivery { id, title, text, .. }: &Delivery,
) -> Result<()> {
    let update =
        sql!("update deliveries set title = :title, text = :text where id = :id", title, text, id);
    db.execute(update).await.map(drop)
}

/// Moves the deliveries from the digest `old` to the digest `new`, and returns how many were moved.
pub(crate) async fn move_members(tx: &mut Tx, old: &DeliveryId, new: &DeliveryId) -> Result<u64> {
    tx.execute(sql!("update deliveries set digest = :new where digest = :old", new, old)).await
}
