//! The conversation, the owner, and the type of each attachment.

use common::Store;
use common::accounts::is_name;
use common::db::{Db, sql};
use common::quota::{Quota, QuotaError};
use common::store::StoreError;

use crate::id::Id;

pub(crate) struct Upload<'a> {
    pub(crate) id: &'a str,
    pub(crate) conversation: &'a Id,
    pub(crate) owner: &'a str,
    pub(crate) kind: &'a str,
    pub(crate) size: u64,
}

/// Adds an attachment, unless it exceeds the quota of its owner.
pub(crate) async fn add(db: &Db, quota: Quota, upload: Upload<'_>) -> Result<(), QuotaError> {
    let Upload { id, conversation, owner, kind, size } = upload;
    let insert = sql!(
        "insert into attachments(id, conversation, type, owner, size)
         values (:id, :conversation, :kind, :owner, :size)",
        id,
        conversation = conversation.as_str(),
        kind,
        owner,
        size
    );

    let mut tx = db.begin().await?;
    quota.charge(&mut tx, owner, size).await?;
    tx.execute(insert).await?;
    Ok(tx.commit().await?)
}

/// Returns the type of an attachment if it belongs to this conversation.
pub(crate) async fn content_type(
    store: &Store,
    id: &Id,
    attachment: &str,
) -> Result<Option<String>, StoreError> {
    if !is_name(attachment) {
        return Ok(None);
    }
    let select =
        sqlx::query_scalar("select type from attachments where id = $1 and conversation = $2");
    Ok(select.bind(attachment).bind(id.as_str()).fetch_optional(store.pool()).await?)
}
