//! The conversation, the owner, and the media type of each attachment. The content itself is in the
//! object store.

use common::db::{self, Db, Sql, Tx, sql};
use common::media::Cleaning;
use serde::Serialize;

use super::{PAGE, Result};
use crate::ids::{AttachmentId, ConversationId, UserName};

#[derive(Serialize)]
pub(crate) struct Attachment {
    pub(crate) id: AttachmentId,
    pub(crate) conversation: ConversationId,
    #[serde(rename = "type")]
    pub(crate) media_type: String,
    /// The size in bytes.
    pub(crate) size: u64,
    /// The time of the upload, in milliseconds since the Unix epoch.
    pub(crate) at: i64,
}

db::from_row!(Attachment { id, conversation, media_type, size, at });

/// The owner and the size of a deleted attachment, which are needed to refund the owner's quota.
pub(crate) struct Freed {
    pub(crate) owner: UserName,
    pub(crate) size: u64,
}

db::from_row!(Freed { owner, size });

pub(crate) async fn insert(tx: &mut Tx, owner: &UserName, attachment: &Attachment) -> Result<()> {
    let Attachment { id, conversation, media_type, size, at } = attachment;
    let insert = sql!(
        "insert into attachments(id, conversation, type, owner, size, at, is_sent, cleaning)
         values (:id, :conversation, :media_type, :owner, :size, :at, 0, 'done')",
        id,
        conversation,
        media_type,
        owner,
        size,
        at
    );
    tx.execute(insert).await.map(drop)
}

/// Returns a page of the attachments of a user.
pub(crate) async fn list(
    db: &Db,
    owner: &UserName,
    after: Option<&AttachmentId>,
) -> Result<Vec<Attachment>> {
    db.all(sql!(
        "select id, conversation, type as media_type, size, at from attachments
         where owner = :owner and id > coalesce(:after, '') order by id limit :page",
        owner,
        after,
        page = PAGE
    ))
    .await
}

/// Returns the owner, the type, and the state of an attachment if it belongs to this conversation.
pub(crate) async fn find(
    db: &Db,
    conversation: &ConversationId,
    id: &AttachmentId,
) -> Result<Option<(UserName, String, Cleaning)>> {
    db.optional(sql!(
        "select owner, type, cleaning from attachments
         where id = :id and conversation = :conversation",
        id,
        conversation
    ))
    .await
}

/// Returns the statement that records whether an attachment is cleaned.
pub(crate) fn set_cleaning(id: &AttachmentId, cleaning: Cleaning) -> Sql {
    sql!("update attachments set cleaning = :cleaning where id = :id", cleaning, id)
}

/// Marks an attachment as sent, which keeps it from expiring, and returns its media type. Returns
/// `None` if the conversation has no such attachment.
pub(crate) async fn mark_sent(
    tx: &mut Tx,
    conversation: &ConversationId,
    id: &AttachmentId,
) -> Result<Option<String>> {
    tx.optional(sql!(
        "update attachments set is_sent = 1 where id = :id and conversation = :conversation
         returning type",
        id,
        conversation
    ))
    .await
}

pub(crate) async fn delete_own(
    tx: &mut Tx,
    id: &AttachmentId,
    owner: &UserName,
) -> Result<Option<Freed>> {
    tx.optional(sql!(
        "delete from attachments where id = :id and owner = :owner returning owner, size",
        id,
        owner
    ))
    .await
}

pub(crate) async fn delete_unsent(tx: &mut Tx, id: &AttachmentId) -> Result<Option<Freed>> {
    tx.optional(sql!(
        "delete from attachments where id = :id and is_sent = 0 returning owner, size",
        id
    ))
    .await
}

pub(crate) async fn exists(tx: &mut Tx, id: &AttachmentId) -> Result<bool> {
    tx.one(sql!("select count(*) from attachments where id = :id", id)).await
}
