//! The access token of an app: `CLIENT_ID.SCOPES.SECRET`.
//!
//! The secret works only together with the first two parts, so a request needs no table to find its app and its scopes.

use std::fmt;

use common::accounts::{Account, AccountError, Accounts};

use super::client::{Client, decode, encode, hash};
use super::scopes::Scopes;

pub(crate) struct Token {
    pub(super) client: Client,
    pub(crate) scopes: Scopes,
    pub(super) secret: String,
}

impl Token {
    pub(super) async fn for_user(
        accounts: &Accounts,
        account: &Account,
        client: Client,
        scopes: Scopes,
    ) -> Result<Self, AccountError> {
        let secret = accounts.issue_to_app(account, &grant(&client, &scopes)).await?;
        Ok(Self { client, scopes, secret })
    }

    /// Returns a token without a user. It allows only what is public, so it is not stored, and cannot be revoked.
    pub(super) fn for_app_alone(client: Client, scopes: Scopes, client_secret: &str) -> Self {
        Self { client, scopes, secret: hash(client_secret) }
    }

    /// Returns `None` for the tokens of `POST /account/tokens`, which have no scopes. Verifies nothing.
    pub(crate) fn parse(token: &str) -> Option<Self> {
        let (client, rest) = token.split_once('.')?;
        let (scopes, secret) = rest.split_once('.')?;
        Some(Self {
            client: Client::from_id(client)?,
            scopes: decode(scopes)?,
            secret: secret.into(),
        })
    }

    pub(crate) fn is_for_app_alone(&self) -> bool {
        hash(&self.secret) == self.client.verifier
    }

    pub(crate) async fn account(&self, accounts: &Accounts) -> Result<Account, AccountError> {
        accounts.by_app_token(&self.secret, &grant(&self.client, &self.scopes)).await
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.client.id(), encode(&self.scopes), self.secret)
    }
}

/// Returns what the database stores beside the secret.
fn grant(client: &Client, scopes: &Scopes) -> String {
    hash(&format!("{}.{scopes}", client.id()))
}
