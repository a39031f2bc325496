//! News for the other nodes. It only makes them faster, so nothing waits for Redis, and news may be lost.

use serde::{Deserialize, Serialize};

use crate::id::Id;

pub(crate) type Peers = common::Broadcast<News>;

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum News {
    Changed(Id),
    Online(Vec<String>),
    Offline(String),
    /// A node may have missed news, so the others tell it again who is online.
    Connected,
}
