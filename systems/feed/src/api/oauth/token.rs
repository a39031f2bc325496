//! The access token of an app: `CLIENT_ID.SCOPES.SECRET`.
//!
//! The secret is valid only together with the client id and the scopes that it was issued for. We
//! can therefore read the app and the scopes from the token itself, instead of storing them in a
//! table.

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

    /// Returns a token without a user. It gives access only to public data, so we do not store it,
    /// which also means that it cannot be revoked.
    pub(super) fn for_app_alone(client: Client, scopes: Scopes, client_secret: &str) -> Self {
        Self { client, scopes, secret: hash(client_secret) }
    }

    /// Splits an app's token into its parts, without verifying it. Returns `None` for other tokens,
    /// such as those from `POST /account/tokens`.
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

/// Returns a hash of the app and the scopes. The database stores this hash with the token's secret,
/// so that the secret is valid only for this app and these scopes.
fn grant(client: &Client, scopes: &Scopes) -> String {
    hash(&format!("{}.{scopes}", client.id()))
}
