//! An account, its role, and how it was authenticated.

use serde::{Deserialize, Serialize};

use crate::db;

/// The authenticated sender of a request. As an extractor, it accepts `Authorization: Bearer`,
/// `Authorization: Basic`, and the cookie of the system. It rejects cross-origin writes and upgrades (CSRF
/// protection).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Account {
    /// The name, for which [`is_name`] holds.
    pub name: String,
    /// The role, which determines the permissions.
    pub role: Role,
    #[serde(skip)]
    pub(super) generation: Generation,
    #[serde(skip)]
    pub(super) proof: Proof,
}

db::id!(
    /// The number of revocations that an account had when it was authenticated. An older proof creates no
    /// tokens.
    pub(super) Generation
);

/// The hash of a token, a code, or the cookie of a known browser.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct TokenHash(pub(super) String);
db::newtype!(TokenHash(String));

/// The credential that the sender has presented.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    /// The password, or the authority of the command line.
    Password,
    /// A cookie from signing in.
    Session(TokenHash),
    /// A token that does not depend on another one.
    Token(TokenHash),
    /// A token that was created with another token or a session, and ends with it.
    Derived(TokenHash),
    /// A code that is now used up. What it creates ends with the token that has created the code.
    Code { parent: Option<TokenHash> },
}

impl Proof {
    pub(super) fn token(&self) -> Option<&TokenHash> {
        match self {
            Self::Session(hash) | Self::Token(hash) | Self::Derived(hash) => Some(hash),
            Self::Password | Self::Code { .. } => None,
        }
    }
}

impl Account {
    /// Returns whether this account is the user `name`, a service, or an operator.
    pub fn acts_for(&self, name: &str) -> bool {
        self.role != Role::User || self.name == name
    }
}

/// The permissions of an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Acts only for itself.
    #[default]
    User,
    /// Also acts for other accounts.
    Service,
    /// Also changes the system.
    Operator,
}

db::text_enum!(Role { User = "user", Service = "service", Operator = "operator" });

/// Returns whether a string has 1 to 32 characters out of `a-z`, `0-9`, `_`, and `-`.
pub fn is_name(text: &str) -> bool {
    let allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
    (1..=32).contains(&text.len()) && text.bytes().all(allowed)
}
