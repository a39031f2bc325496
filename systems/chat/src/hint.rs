//! Hints, the change notifications that nodes send each other through Redis. Nothing waits for a
//! hint, and any hint may be lost.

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
    /// The complete list of the users who are connected to the sending node.
    All(Vec<UserName>),
    /// Asks the other nodes to send `All`, because the sending node may have missed changes.
    Request,
}
