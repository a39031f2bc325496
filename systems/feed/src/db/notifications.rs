//! The notifications of each user.

use common::db::{self, Db, Tx, sql};

use super::{Result, page};
use crate::ids::Window;
use crate::notification::{Kind, Notification};
use crate::user::UserId;

/// Stores the notification for each of `recipients`, except for the user who caused it.
///
/// A recipient has at most one notification for each sender, kind, and post, so liking or following
/// repeatedly does not pile up notifications. If the notification is not about a post, `post` is
/// stored as 0, because the unique index would not treat two nulls as duplicates.
pub(crate) async fn insert(
    tx: &mut Tx,
    notification: &Notification,
    recipients: &[UserId],
) -> Result<()> {
    let Notification { id, kind, sender, post, created } = notification;
    if recipients.is_empty() {
        return Ok(());
    }

    let insert = sql!(
        "insert into notifications(id, recipient, kind, sender, post, created)
         select :id, users.id, :kind, :sender, coalesce(:post, 0), :created
         from users where users.id in :recipients and users.id <> :sender
         on conflict(post, recipient, sender, kind) do nothing",
        id,
        kind,
        sender,
        post,
        created,
        recipients = db::list(recipients)
    );
    tx.execute(insert).await.map(drop)
}

pub(crate) async fn list(
    db: &Db,
    recipient: UserId,
    kinds: &[Kind],
    sender: Option<UserId>,
    window: Window,
) -> Result<Vec<Notification>> {
    let mut select = sql!(
        "select id, kind, sender, nullif(post, 0) as post, created from notifications
         where recipient = :recipient and kind in :kinds",
        recipient,
        kinds = db::list(kinds)
    );
    if let Some(sender) = sender {
        select.push(sql!("and sender = :sender", sender));
    }

    db.all(page(select, window)).await
}

pub(crate) async fn clear(db: &Db, recipient: UserId) -> Result<()> {
    let delete = sql!("delete from notifications where recipient = :recipient", recipient);
    db.execute(delete).await.map(drop)
}
