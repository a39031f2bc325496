//! What nodes tell each other through Redis. Nothing waits for a hint, and any hint may be lost.

use serde::{Deserialize, Serialize};

use crate::ids::{ConversationId, UserName};

pub(crate) type Hints = common::Broadcast<Hint>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Hint {
    /// The conversation has new messages, members, or receipts.
    Changed(ConversationId),
    Presence(PresenceChange),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum PresenceChange {
    Online(UserName),
    Offline(UserName),
    /// These are all users of the node.
    All(Vec<UserName>),
    /// The node may have missed changes, and asks the others for `All`.
    Request,
}
