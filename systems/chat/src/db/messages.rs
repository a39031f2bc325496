//! The queries for messages. A message is stored once, no matter how many members its conversation
//! has, and never changes.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use common::db::{self, Db, Json, Tx, sql};
use serde_json::{Value, json};

use super::Result;
use crate::ids::{ConversationId, Seq, UserName};
use crate::message::Message;

pub(crate) struct NewMessage<'a> {
    pub(crate) conversation: &'a ConversationId,
    pub(crate) sender: &'a UserName,
    pub(crate) client_id: &'a str,
    pub(crate) data: &'a Value,
}

/// Inserts a message, and returns its timestamp.
///
/// Returns `None` if the sender has used the `client_id` before or is not a member, or if this is a
/// direct conversation in which one user has blocked the other. These checks are part of the
/// statement, so that an ordinary message needs no extra query.
pub(crate) async fn insert(tx: &mut Tx, message: &NewMessage<'_>, seq: Seq) -> Result<Option<i64>> {
    let NewMessage { conversation, sender, client_id, data } = message;
    tx.optional(sql!(
        "insert into messages(conversation, seq, sender, client_id, data, at)
         select conversation, :seq, member, :client_id, :data, now_ms() from members
         where conversation = :conversation and member = :sender
           and not exists (select 1 from blocks where blocker = :peer and blocked = :sender)
           and not exists (select 1 from blocks where blocker = :sender and blocked = :peer)
         on conflict do nothing returning at",
        conversation,
        seq,
        sender,
        client_id,
        data = Json(data),
        peer = conversation.peer_of(sender)
    ))
    .await
}

/// Returns the earlier message with the same sender and `client_id`.
pub(crate) async fn original(
    tx: &mut Tx,
    conversation: &ConversationId,
    sender: &UserName,
    client_id: &str,
) -> Result<Option<Message>> {
    tx.optional(sql!(
        "select seq, sender, data, at from messages
         where conversation = :conversation and sender = :sender and client_id = :client_id",
        conversation,
        sender,
        client_id
    ))
    .await
}

pub(crate) async fn range(
    db: &Db,
    id: &ConversationId,
    range: RangeInclusive<Seq>,
) -> Result<Vec<Message>> {
    db.all(sql!(
        "select seq, sender, data, at from messages
         where conversation = :id and seq between :first and :last order by seq",
        id,
        first = range.start(),
        last = range.end()
    ))
    .await
}

/// Adds a message to each user's inbox, saying that `actor` has added them to a conversation.
pub(crate) async fn announce_join(
    tx: &mut Tx,
    id: &ConversationId,
    actor: &UserName,
    users: &BTreeSet<UserName>,
) -> Result<()> {
    // `users` is sorted, so all transactions lock the inboxes in the same order and cannot
    // deadlock.
    let advance = sql!(
        "insert into conversations(id, last_seq) values :inboxes
         on conflict(id) do update set last_seq = conversations.last_seq + 1
         returning id, last_seq",
        inboxes = db::rows(users.iter().map(|user| (ConversationId::inbox(user), Seq(1))))
    );
    let places: Vec<(ConversationId, Seq)> = tx.all(advance).await?;

    let insert = sql!(
        "with places(inbox, seq) as (values :places)
         insert into messages(conversation, seq, sender, data, at)
         select inbox, seq, :actor, :data, now_ms() from places",
        places = db::rows(places),
        actor,
        data = Json(json!({ "joined": id }))
    );
    tx.execute(insert).await.map(drop)
}
