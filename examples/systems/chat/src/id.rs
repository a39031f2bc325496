//! The names of conversations.

use std::fmt;

use common::accounts::{is_name, random_token};
use serde::{Deserialize, Serialize};

/// The id of a conversation: `ada.bob` for two people, `@ada` for an inbox, or random digits for a group.
///
/// A counter would give the id of a lost group to another group after a restore.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Id(String);

impl Id {
    pub(crate) fn pair(one: &str, other: &str) -> Self {
        Self(format!("{}.{}", one.min(other), one.max(other)))
    }

    pub(crate) fn new_group() -> Self {
        Self(random_token())
    }

    /// Returns the conversation in which the server tells a person about new conversations. So this news is
    /// as reliable as a message.
    pub(crate) fn inbox(person: &str) -> Self {
        Self(format!("@{person}"))
    }

    pub(crate) fn is_inbox(&self) -> bool {
        self.0.starts_with('@')
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Id {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text.strip_prefix('@').unwrap_or(&text).splitn(2, '.').all(is_name) {
            return Ok(Self(text));
        }
        Err(format!("invalid conversation `{text:.70}`: expected an id from /conversations"))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
