//! Checks a new message, and stores it once.

use common::Problem;
use common::problem::{forbidden, invalid, within_limit};
use serde::Deserialize;
use serde_json::json;

use crate::app::App;
use crate::id::Id;
use crate::problems::{check_line, not_a_member};
use crate::push::Push;
use crate::tables::messages::{self, NewMessage};
use crate::tables::{attachments, members};

/// With it, 100 messages of history stay below 1 MiB, the largest frame that Python's client accepts.
const MAX_TEXT: usize = 4096;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Draft {
    /// The sender's name for the message, which stays the same when it is sent again.
    client_id: String,
    #[serde(default)]
    text: String,
    attachment: Option<String>,
}

/// Returns the number of the message when it is on the disk. A repeat gets the number of the original.
pub(crate) async fn publish(app: &App, id: Id, sender: &str, draft: Draft) -> Result<i64, Problem> {
    draft.check()?;
    if id.is_inbox() {
        return Err(forbidden("Only the server writes to an inbox."));
    }
    within_limit(app.limits.messages.check(sender), "messages")?;
    let Draft { client_id, text, attachment } = draft;
    let mut data = json!({ "client_id": client_id, "text": text });
    if let Some(attachment) = attachment {
        members::check(&app.store, &id, sender).await?;
        let kind = attachments::content_type(&app.store, &id, &attachment).await?;
        let kind =
            kind.ok_or_else(|| invalid("attachment", "the id of an upload to this conversation"))?;
        data["attachment"] =
            json!({ "type": kind, "url": format!("/conversations/{id}/attachments/{attachment}") });
    }

    let _permit = app.write_permit(&id).await?;
    let message = NewMessage { id, sender: sender.to_owned(), client_id, data: data.to_string() };
    if let Some(seq) =
        messages::add(&app.store, message.clone(), app.push.as_ref().map(Push::due)).await?
    {
        app.hub.changed(&message.id);
        return Ok(seq);
    }
    match messages::original(&app.store, &message).await? {
        Some((seq, data)) if data == message.data => Ok(seq),
        Some(_) => Err(invalid("client_id", "a new id for a different message")),
        None => Err(not_a_member()),
    }
}

impl Draft {
    fn check(&self) -> Result<(), Problem> {
        check_line("client_id", &self.client_id, 64)?;
        let is_empty = self.text.is_empty() && self.attachment.is_none();
        let has_controls = self.text.contains(|c: char| c.is_control() && !"\n\r\t".contains(c));
        if is_empty || has_controls || self.text.len() > MAX_TEXT {
            return Err(invalid("text", format!("1 to {MAX_TEXT} bytes of printable text")));
        }
        Ok(())
    }
}
