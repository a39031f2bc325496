//! A stored message.

use common::db::{self, Json};
use serde_json::Value;

use crate::ids::{Seq, UserName};

const PREVIEW_CHARACTERS: usize = 200;

pub(crate) struct Message {
    pub(crate) seq: Seq,
    pub(crate) sender: UserName,
    /// The JSON that clients receive. An ordinary message has the fields `client_id`, `text`, and
    /// optionally `attachment`. A message in a user's inbox instead has `joined`, the id of a new
    /// conversation.
    pub(crate) data: Json<Value>,
    /// Milliseconds since the Unix epoch, by the clock of the database.
    pub(crate) at: i64,
}

db::from_row!(Message { seq, sender, data, at });

impl Message {
    /// Returns the start of the text, for a list of conversations or a push message. A message
    /// without text gets a placeholder.
    pub(crate) fn preview(&self) -> String {
        let text = self.data.0["text"].as_str().filter(|text| !text.is_empty());
        text.unwrap_or("Sent an attachment.").chars().take(PREVIEW_CHARACTERS).collect()
    }
}
