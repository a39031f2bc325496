//! The ids of videos, attempts, and users, and the names of objects.
//!
//! Ids are random. They depend on no clock, and a restored backup never repeats one.

use std::fmt;

use common::accounts::{Account, is_name, random_token};
use common::client::Client;
use common::db;
use common::objects::{Layout, is_hex};
use serde::{Deserialize, Serialize};

const LENGTH: usize = 16;

/// The objects below [`VideoId::original`] and [`VideoId::files`].
pub(crate) const LAYOUT: Layout = Layout {
    system: "video",
    is_own: |parts| match parts {
        ["uploads", video, _part] => is_hex(video, LENGTH),
        ["videos", "sample", "1", _file] => true,
        ["videos", video, attempt, _file] => is_hex(video, LENGTH) && is_hex(attempt, LENGTH),
        _ => false,
    },
};

/// Defines a string that is safe in a URL, in the name of an object, and in the database.
macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $is_valid:expr, $error:literal) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String")]
        pub(crate) struct $name(String);

        db::newtype!($name(String));

        impl TryFrom<String> for $name {
            type Error = &'static str;

            fn try_from(input: String) -> Result<Self, Self::Error> {
                if $is_valid(&input) { Ok(Self(input)) } else { Err($error) }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

name!(
    /// Names a video, and its upload.
    VideoId, is_id, "invalid id: expected 1 to 16 letters and digits"
);
name!(
    /// Names one attempt to publish a video. Each attempt has its own files, so published files never change.
    AttemptId, is_id, "invalid attempt: expected 1 to 16 letters and digits"
);
name!(
    /// Names an account.
    UserName, is_name, "invalid name: expected 1 to 32 characters out of a-z, 0-9, _, and -"
);
db::id!(
    /// Orders the videos, and their changes, without a clock.
    pub(crate) Position
);
db::id!(
    /// Names a comment among those of its video.
    pub(crate) CommentNumber
);

impl VideoId {
    pub(crate) fn random() -> Self {
        Self(random_name())
    }

    /// Returns the prefix of the parts of the original.
    pub(crate) fn original(&self) -> String {
        format!("uploads/{self}")
    }

    /// Returns the prefix of the files of all attempts.
    pub(crate) fn attempts(&self) -> String {
        format!("videos/{self}")
    }

    /// Returns the prefix of the files of one attempt, which is also their path in a URL.
    pub(crate) fn files(&self, attempt: &AttemptId) -> String {
        format!("{}/{attempt}", self.attempts())
    }
}

impl AttemptId {
    pub(crate) fn random() -> Self {
        Self(random_name())
    }
}

impl UserName {
    /// Returns the client whose share of the workers this user's jobs take.
    pub(crate) fn client(&self) -> Client {
        Client::account(&self.0)
    }
}

impl From<Account> for UserName {
    fn from(account: Account) -> Self {
        Self(account.name)
    }
}

pub(crate) fn random_name() -> String {
    random_token().chars().take(LENGTH).collect()
}

fn is_id(input: &str) -> bool {
    (1..=LENGTH).contains(&input.len()) && input.bytes().all(|byte| byte.is_ascii_alphanumeric())
}
