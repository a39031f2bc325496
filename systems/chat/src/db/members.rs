//! The members of a conversation and their receipts.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use common::db::{self, Db, FromRow, Row, Tx, sql};
use serde::Serialize;

use super::Result;
use super::conversations::Head;
use crate::ids::{ConversationId, Seq, UserName};

pub(crate) type Members = BTreeMap<UserName, Member>;

pub(crate) struct Member {
    receipt: Receipt,
    /// The other members whom this one has blocked.
    blocked: BTreeSet<UserName>,
}

impl Member {
    /// Returns this member's receipt, or `None` if they have blocked `viewer`. Receipts would
    /// reveal to a blocked user when this member is online.
    pub(crate) fn receipt_for(&self, viewer: &UserName) -> Option<Receipt> {
        (!self.blocked.contains(viewer)).then_some(self.receipt)
    }
}

/// How far a member has received and read a conversation. Each sequence number also covers all
/// earlier messages, so we do not need a row for each message and member.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Receipt {
    pub(crate) delivered: Seq,
    pub(crate) read: Seq,
}

db::from_row!(Receipt { delivered, read });

impl Receipt {
    /// Returns the receipt of a member who has read all messages up to `seq`.
    pub(crate) fn read(seq: Seq) -> Self {
        Self { delivered: seq, read: seq }
    }
}

/// A user's membership in a conversation, with the state that the conversation had when the
/// membership was read.
pub(crate) struct Membership {
    pub(crate) id: ConversationId,
    pub(crate) head: Head,
    pub(crate) receipt: Receipt,
}

impl FromRow for Membership {
    fn from_row(row: &Row) -> Result<Self> {
        Ok(Self {
            id: row.get("id")?,
            head: Head::from_row(row)?,
            receipt: Receipt::from_row(row)?,
        })
    }
}

/// Returns the user's membership in each of the conversations `ids` that the user belongs to.
pub(crate) async fn memberships(
    db: &Db,
    user: &UserName,
    ids: &[&ConversationId],
) -> Result<Vec<Membership>> {
    db.all(sql!(
        "select id, last_seq, members_version, delivered, read
         from members join conversations on id = conversation
         where member = :user and conversation in :ids",
        user,
        ids = db::list(ids)
    ))
    .await
}

/// Returns the members of each conversation that has any.
///
/// Receipts and blocks are read in one statement. With two statements, we could miss a new block
/// but see a receipt stored after it, and show that receipt to the blocked user.
pub(crate) async fn of_each(
    db: &Db,
    ids: &[&ConversationId],
) -> Result<HashMap<ConversationId, Members>> {
    let mut conversations = HashMap::<_, Members>::new();
    if ids.is_empty() {
        return Ok(conversations);
    }

    let select = sql!(
        "select conversation, member, delivered, read, blocked from members
         left join blocks on blocker = member and exists (
             select 1 from members other
             where other.conversation = members.conversation and other.member = blocked
         )
         where conversation in :ids",
        ids = db::list(ids)
    );
    let rows: Vec<(_, _, _, _, Option<UserName>)> = db.all(select).await?;
    for (id, name, delivered, read, blocked) in rows {
        let new = Member { receipt: Receipt { delivered, read }, blocked: BTreeSet::new() };
        conversations.entry(id).or_default().entry(name).or_insert(new).blocked.extend(blocked);
    }

    Ok(conversations)
}

pub(crate) async fn names(tx: &mut Tx, id: &ConversationId) -> Result<Vec<UserName>> {
    tx.all(sql!("select member from members where conversation = :id", id)).await
}

/// Returns `user`, and the members who have written in the conversation and have not blocked
/// `user`.
pub(crate) async fn visible_to(
    db: &Db,
    id: &ConversationId,
    user: &UserName,
) -> Result<Vec<UserName>> {
    // `order by client_id` makes the database use the index on `(conversation, sender, client_id)`,
    // instead of scanning the conversation's whole history.
    db.all(sql!(
        "select member from members
         where conversation = :id
           and (member = :user or 1 = (select 1 from messages
                                       where conversation = :id and sender = member
                                       order by client_id limit 1))
           and not exists (select 1 from blocks where blocker = member and blocked = :user)",
        id,
        user
    ))
    .await
}

/// Returns the `names` that have an account.
pub(crate) async fn with_account(db: &Db, names: &BTreeSet<UserName>) -> Result<Vec<UserName>> {
    db.all(sql!("select name from accounts where name in :names", names = db::list(names))).await
}

pub(crate) async fn insert(
    tx: &mut Tx,
    id: &ConversationId,
    users: &BTreeSet<UserName>,
    receipt: Receipt,
) -> Result<()> {
    let insert = sql!(
        "insert into members(conversation, member, delivered, read) values :rows
         on conflict do nothing",
        rows = db::rows(users.iter().map(|user| (id, user, receipt.delivered, receipt.read)))
    );
    tx.execute(insert).await.map(drop)
}

/// Moves the `delivered` and `read` positions of the given members forward, but not beyond
/// `last_seq`.
pub(crate) async fn raise_receipts(
    tx: &mut Tx,
    id: &ConversationId,
    receipts: &BTreeMap<UserName, Receipt>,
    last_seq: Seq,
) -> Result<()> {
    let rows = receipts.iter().map(|(user, receipt)| (user, receipt.delivered, receipt.read));
    // Without `materialized`, SQLite parses all rows again for each member.
    let update = sql!(
        "with new(name, delivered, read) as materialized (values :rows)
         update members
         set delivered = least(greatest(members.delivered, new.delivered), :last_seq),
             read = least(greatest(members.read, new.read), :last_seq)
         from new where conversation = :id and member = new.name",
        rows = db::rows(rows),
        id,
        last_seq
    );
    tx.execute(update).await.map(drop)
}
