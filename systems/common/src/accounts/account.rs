//! An account, its role, and how it was authenticated.

use serde::{Deserialize, Serialize};

use crate::db;

/// The authenticated sender of a request. As an extractor, it accepts `Authorization: Bearer`,
/// `Authorization: Basic`, and the system's session cookie. It rejects cross-origin writes and
/// upgrades (CSRF protection).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Account {
    /// The account's name, which always satisfies [`is_name`].
    pub name: String,
    /// The role, which determines the permissions.
    pub role: Role,
    #[serde(skip)]
    pub(super) generation: Generation,
    #[serde(skip)]
    pub(super) proof: Proof,
}

db::id!(
    /// A counter that increases each time all of an account's tokens are revoked. An `Account`
    /// remembers the value from when it was authenticated, and can no longer create tokens once the
    /// counter has increased.
    pub(super) Generation
);

/// The hash of a token, a single-use code, a device cookie, or a client's network.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct TokenHash(pub(super) String);
db::newtype!(TokenHash(String));

/// The credential that the sender has presented.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    /// The account's password. This variant is also used where no authentication is needed, such as
    /// on the command line.
    Password,
    /// A session cookie.
    Session(TokenHash),
    /// A token that has no parent token.
    Token(TokenHash),
    /// A token that was created with another token or a session, and is only valid as long as that
    /// parent is. A third-party app's token also counts as derived, so that it cannot create other
    /// tokens.
    Derived(TokenHash),
    /// A single-use code that has been redeemed. Tokens that are created with it inherit the code's
    /// `parent`, and are only valid as long as that parent is.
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
    /// Can act only on its own behalf.
    #[default]
    User,
    /// Can also act on behalf of other accounts.
    Service,
    /// Can also administer the system.
    Operator,
}

db::text_enum!(Role { User = "user", Service = "service", Operator = "operator" });

/// Returns whether a string has 1 to 32 characters out of `a-z`, `0-9`, `_`, and `-`.
pub fn is_name(text: &str) -> bool {
    let allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
    (1..=32).contains(&text.len()) && text.bytes().all(allowed)
}
