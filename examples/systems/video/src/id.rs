//! Random names for videos, attempts, and parts. They depend on no clock, and a restored backup never repeats one.

use std::fmt;

use common::accounts::random_token;
use common::objects::{Layout, is_hex};
use serde::{Deserialize, Serialize};

const LENGTH: usize = 16;

/// The objects below [`Id::original`] and [`Id::files`].
pub(crate) const LAYOUT: Layout = Layout {
    system: "video",
    is_own: |parts| match parts {
        ["uploads", video, _part] => is_hex(video, LENGTH),
        ["videos", "sample", "1", _file] => true,
        ["videos", video, attempt, _file] => is_hex(video, LENGTH) && is_hex(attempt, LENGTH),
        _ => false,
    },
};

/// A name that is safe in a URL, in the name of an object, and in the database.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Id(String);

impl Id {
    pub(crate) fn random() -> Self {
        Self(random_token().chars().take(LENGTH).collect())
    }

    /// Wraps a name that this program has chosen earlier.
    pub(crate) fn known(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the prefix of the parts of this video's original.
    pub(crate) fn original(&self) -> String {
        format!("uploads/{self}")
    }

    /// Returns the prefix of the files of all attempts of this video.
    pub(crate) fn attempts(&self) -> String {
        format!("videos/{self}")
    }

    /// Returns the prefix of the files of one attempt, which is also their path in a URL.
    pub(crate) fn files(&self, attempt: &Self) -> String {
        format!("{}/{attempt}", self.attempts())
    }
}

impl TryFrom<String> for Id {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if (1..=LENGTH).contains(&text.len()) && text.bytes().all(|c| c.is_ascii_alphanumeric()) {
            return Ok(Self(text));
        }
        Err(format!("invalid id: expected 1 to {LENGTH} letters and digits"))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
