//! The queries that decide who needs a push message, and what it says.

use std::time::Duration;

use common::db::{self, Db, FromRow, Row, Tx, sql};

use super::Result;
use crate::ids::{ConversationId, Seq, UserName};
use crate::message::Message;

/// A chat message that has not been considered for push notifications yet.
pub(crate) struct Unpushed {
    pub(crate) seq: Seq,
    pub(crate) sender: UserName,
    /// The message's age in milliseconds, which can be negative if the clock has jumped back.
    pub(crate) age: i64,
}

db::from_row!(Unpushed { seq, sender, age });

/// The progress of a conversation's push notifications. The notifications are sent in rounds, and
/// each round covers a batch of new messages.
pub(crate) struct Progress {
    pub(crate) pushed_seq: Seq,
    /// The time until the next round of push notifications may start, in milliseconds.
    pub(crate) pause: u64,
}

db::from_row!(Progress { pushed_seq, pause });

pub(crate) async fn lock(tx: &mut Tx, id: &ConversationId) -> Result<Option<Progress>> {
    tx.optional(sql!(
        "select pushed_seq, greatest(push_paused_until - now_ms(), 0) as pause from conversations
         where id = :id for update",
        id
    ))
    .await
}

pub(crate) async fn record_round(
    tx: &mut Tx,
    id: &ConversationId,
    last: Seq,
    pause: Duration,
) -> Result<()> {
    let update = sql!(
        "update conversations set pushed_seq = :last, push_paused_until = now_ms() + :pause
         where id = :id",
        id,
        last,
        pause
    );
    tx.execute(update).await.map(drop)
}

/// Returns the newest message with a sequence number above `pushed` that is due for a push
/// notification. A message is due if it is at least `min_age` milliseconds old, or if its sequence
/// number is at most `due`.
pub(crate) async fn last_due(
    tx: &mut Tx,
    id: &ConversationId,
    pushed: Seq,
    due: Seq,
    min_age: i64,
) -> Result<Option<Unpushed>> {
    tx.optional(sql!(
        "select seq, sender, now_ms() - at as age from messages
         where conversation = :id and seq > :pushed and (seq <= :due or now_ms() - at >= :min_age)
         order by seq desc limit 1",
        id,
        pushed,
        due,
        min_age
    ))
    .await
}

pub(crate) async fn first_after(
    tx: &mut Tx,
    id: &ConversationId,
    pushed: Seq,
) -> Result<Option<Unpushed>> {
    tx.optional(sql!(
        "select seq, sender, now_ms() - at as age from messages
         where conversation = :id and seq = :seq",
        id,
        seq = pushed.plus(1)
    ))
    .await
}

/// Returns the members who have not confirmed the delivery of some message with
/// `pushed < seq <= last`. A member's own messages, and those from senders that the member has
/// blocked, do not count.
pub(crate) async fn recipients(
    tx: &mut Tx,
    id: &ConversationId,
    pushed: Seq,
    last: Seq,
) -> Result<Vec<UserName>> {
    tx.all(sql!(
        "select member from members
         where conversation = :id and exists (
             select 1 from messages
             where messages.conversation = :id
               and seq > greatest(delivered, :pushed) and seq <= :last
               and sender <> member
               and not exists (select 1 from blocks where blocker = member and blocked = sender)
         )",
        id,
        pushed,
        last
    ))
    .await
}

/// A summary of the chat messages that one push notification announces.
pub(crate) struct Summary {
    pub(crate) last: Message,
    pub(crate) count: u32,
}

impl FromRow for Summary {
    fn from_row(row: &Row) -> Result<Self> {
        Ok(Self { last: Message::from_row(row)?, count: row.get("count")? })
    }
}

/// Returns the last message whose delivery `user` has not confirmed, and how many such messages
/// there are (up to `max_count`). Ignores the user's own messages, those from blocked senders, and
/// those that no round of push notifications has covered yet.
pub(crate) async fn summary(
    db: &Db,
    id: &ConversationId,
    user: &UserName,
    max_count: u32,
) -> Result<Option<Summary>> {
    db.optional(sql!(
        "with missed as (
             select seq from messages
             where conversation = :id
               and seq > (select delivered from members where conversation = :id and member = :user)
               and seq <= (select pushed_seq from conversations where id = :id)
               and sender <> :user
               and not exists (select 1 from blocks where blocker = :user and blocked = sender)
             order by seq desc limit :max_count
         )
         select seq, sender, data, at, (select count(*) from missed) as count from messages
         where conversation = :id and seq = (select max(seq) from missed)",
        id,
        user,
        max_count
    ))
    .await
}
