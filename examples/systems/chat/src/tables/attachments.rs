//! The conversation and the type of each attachment.

use common::Store;
use common::accounts::is_name;
use common::store::StoreError;

use crate::id::Id;

pub(crate) async fn add(
    store: &Store,
    id: &Id,
    attachment: &str,
    content_type: &str,
) -> Result<(), StoreError> {
    let insert = sqlx::query("insert into attachments(id, conversation, type) values ($1, $2, $3)");
    store.execute(insert.bind(attachment).bind(id.as_str()).bind(content_type)).await.map(drop)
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
