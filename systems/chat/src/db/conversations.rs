//! The queries for conversations. Each conversation has two change counters: `last_seq` for its
//! messages, and `members_version` for its members and their receipts.

use common::db::{self, Db, FromRow, Row, Tx, sql};

use super::members::Receipt;
use super::{PAGE, Result};
use crate::ids::{ConversationId, MembersVersion, Seq, UserName};
use crate::message::Message;

/// The state of a conversation. Both counters only grow, unless the database loses commits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) last_seq: Seq,
    pub(crate) members_version: MembersVersion,
}

db::from_row!(Head { last_seq, members_version });

/// An entry in a user's list of conversations. Only groups have a title and an owner.
pub(crate) struct Listed {
    pub(crate) id: ConversationId,
    pub(crate) title: Option<String>,
    pub(crate) owner: Option<UserName>,
    pub(crate) receipt: Receipt,
    pub(crate) last_message: Option<Message>,
}

impl FromRow for Listed {
    fn from_row(row: &Row) -> Result<Self> {
        let last_seq: Option<Seq> = row.get("seq")?;
        Ok(Self {
            id: row.get("id")?,
            title: row.get("title")?,
            owner: row.get("owner")?,
            receipt: Receipt::from_row(row)?,
            last_message: last_seq.map(|_| Message::from_row(row)).transpose()?,
        })
    }
}

/// Returns a page of a user's conversations. It leaves out the user's inbox, which is the special
/// conversation in which the server announces new conversations.
pub(crate) async fn list(
    db: &Db,
    user: &UserName,
    after: Option<&ConversationId>,
) -> Result<Vec<Listed>> {
    db.all(sql!(
        "select id, title, owner, delivered, read, seq, sender, data, at
         from members
         join conversations on id = members.conversation
         left join messages on messages.conversation = id and seq = last_seq
         where member = :user and members.conversation > coalesce(:after, '') and id <> :inbox
         order by members.conversation limit :page",
        user,
        after,
        inbox = ConversationId::inbox(user),
        page = PAGE
    ))
    .await
}

pub(crate) struct Change {
    pub(crate) id: ConversationId,
    pub(crate) head: Head,
}

impl FromRow for Change {
    fn from_row(row: &Row) -> Result<Self> {
        Ok(Self { id: row.get("id")?, head: Head::from_row(row)? })
    }
}

/// Returns the conversations whose `Head` (two change counters) in the database differs from the
/// `Head` in `known`. A conversation that no longer exists is returned with negative counters.
pub(crate) async fn changes(db: &Db, known: &[(ConversationId, Head)]) -> Result<Vec<Change>> {
    if known.is_empty() {
        return Ok(Vec::new());
    }

    let known = db::rows(known.iter().map(|(id, head)| (id, head.last_seq, head.members_version)));
    db.all(sql!(
        "with known(id, seq, version) as (values :known)
         select known.id, coalesce(last_seq, -1) as last_seq,
             coalesce(members_version, -1) as members_version
         from known left join conversations on conversations.id = known.id
         where last_seq is null or last_seq <> seq or members_version <> version",
        known
    ))
    .await
}

/// Adds a conversation. Returns `false` if it exists.
pub(crate) async fn insert(
    tx: &mut Tx,
    id: &ConversationId,
    title: Option<&str>,
    owner: Option<&UserName>,
) -> Result<bool> {
    let insert = sql!(
        "insert into conversations(id, title, owner) values (:id, :title, :owner)
         on conflict do nothing",
        id,
        title,
        owner
    );
    Ok(tx.execute(insert).await? > 0)
}

/// Locks a conversation, adds `step` to its last sequence number, and returns the new number.
/// Returns `None` if the conversation does not exist.
pub(crate) async fn advance(tx: &mut Tx, id: &ConversationId, step: i64) -> Result<Option<Seq>> {
    tx.optional(sql!(
        "update conversations set last_seq = last_seq + :step where id = :id returning last_seq",
        id,
        step
    ))
    .await
}

/// A conversation whose row the transaction has locked, in order to change its members or receipts.
pub(crate) struct Locked {
    pub(crate) owner: Option<UserName>,
    pub(crate) last_seq: Seq,
}

db::from_row!(Locked { owner, last_seq });

pub(crate) async fn lock(tx: &mut Tx, id: &ConversationId) -> Result<Option<Locked>> {
    tx.optional(sql!("select owner, last_seq from conversations where id = :id for update", id))
        .await
}

/// Locks a conversation and increments its `members_version`, which makes all nodes reload its
/// members.
pub(crate) async fn touch_members(tx: &mut Tx, id: &ConversationId) -> Result<Option<Locked>> {
    tx.optional(sql!(
        "update conversations set members_version = members_version + 1 where id = :id
         returning owner, last_seq",
        id
    ))
    .await
}

/// Transfers the ownership of a group to the member whose name sorts first.
pub(crate) async fn pass_on(tx: &mut Tx, id: &ConversationId) -> Result<()> {
    let update = sql!(
        "update conversations set owner = (select min(member) from members where conversation = :id)
         where id = :id",
        id
    );
    tx.execute(update).await.map(drop)
}
