//! An account and its rights.

use serde::{Deserialize, Serialize};

/// The sender of a request. As an extractor, it accepts `Authorization: Bearer`, `Authorization: Basic`, and
/// the cookie of the system. It refuses writes and upgrades that come from pages of other origins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Account {
    /// The name, for which [`is_name`] holds.
    pub name: String,
    /// The rights.
    pub role: Role,
    #[serde(skip)]
    pub(super) proof: Proof,
}

/// The hash of the secret that the sender has shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    Password(String),
    Token(String),
}

impl Account {
    /// Returns whether this account is the person `name`, a service, or an operator.
    pub fn acts_for(&self, name: &str) -> bool {
        self.role != Role::Person || self.name == name
    }
}

/// The rights of an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Acts only for itself.
    #[default]
    Person,
    /// Also acts for other accounts.
    Service,
    /// Also changes the system.
    Operator,
}

impl Role {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Person => "person",
            Self::Service => "service",
            Self::Operator => "operator",
        }
    }

    /// Reads a stored role. An unknown role has the fewest rights.
    pub(super) fn from_name(name: &str) -> Self {
        clap::ValueEnum::from_str(name, false).unwrap_or_default()
    }
}

/// Returns whether a text has 1 to 32 characters out of `a-z`, `0-9`, `_`, and `-`.
pub fn is_name(text: &str) -> bool {
    let allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
    (1..=32).contains(&text.len()) && text.bytes().all(allowed)
}
