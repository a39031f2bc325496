//! Tokens for programs and cookies, and codes that work once. The database holds only their hashes.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use sha2::{Digest, Sha256};
use sqlx::Row;

use super::account::{Account, Proof, Role};
use super::directory::Accounts;
use super::error::AccountError;
use crate::time::{millis, now};

/// The purpose of tokens. The purposes of codes are hashes, so a code is never a token.
pub(super) const ACCESS: &str = "access";

/// The lifetime of a code, as RFC 6749 recommends.
const CODE_LIFETIME: Duration = Duration::from_secs(600);

/// The time between two checks of [`Accounts::revoked`].
const RECHECK: Duration = Duration::from_secs(10);

/// Returns 128 random bits as 32 hexadecimal digits.
///
/// # Panics
///
/// Panics if the operating system has no random numbers. [`Accounts::new`] fails in that case.
pub fn random_token() -> String {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system has random numbers");
    format!("{:032x}", u128::from_le_bytes(bytes))
}

pub(super) fn hash(token: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(token))
}

// All of these methods fail if the database is not available.
#[allow(clippy::missing_errors_doc)]
impl Accounts {
    /// Returns a new token for an account. An account keeps its newest 1,000 tokens with a lifetime, and
    /// its newest 1,000 without.
    pub async fn issue(
        &self,
        name: &str,
        lifetime: Option<Duration>,
    ) -> Result<String, AccountError> {
        self.insert(random_token(), name, ACCESS.to_owned(), lifetime).await
    }

    /// Returns the account of a token, or [`AccountError::Unauthorized`].
    pub async fn by_token(&self, token: &str) -> Result<Account, AccountError> {
        self.by_hash(hash(token), ACCESS).await
    }

    /// Returns a new token for an app of a third party. Only [`by_app_token`](Self::by_app_token) with the
    /// same `scope` accepts it, so the app cannot create other tokens.
    pub async fn issue_to_app(&self, name: &str, scope: &str) -> Result<String, AccountError> {
        self.insert(random_token(), name, format!("app {scope}"), None).await
    }

    /// Returns the account of an app's token. It has only the rights of a person, and cannot keep a
    /// connection open with [`revoked`](Self::revoked).
    pub async fn by_app_token(&self, token: &str, scope: &str) -> Result<Account, AccountError> {
        let account = self.by_hash(hash(token), &format!("app {scope}")).await?;
        Ok(Account { role: Role::Person, ..account })
    }

    /// Revokes a token on all nodes.
    pub async fn revoke(&self, token: &str) -> Result<(), AccountError> {
        self.revoke_hash(hash(token)).await
    }

    /// Revokes all tokens, cookies, and codes of an account.
    pub async fn revoke_all(&self, name: &str) -> Result<(), AccountError> {
        let delete = sqlx::query("delete from account_tokens where account = $1");
        Ok(self.0.store.execute(delete.bind(name.to_owned())).await.map(drop)?)
    }

    /// Waits until the token or the password of a connection is no longer valid. Checks every 10 seconds.
    pub async fn revoked(&self, account: &Account) {
        loop {
            tokio::time::sleep(RECHECK).await;
            // In a box, so that idle connections stay small.
            if Box::pin(self.is_revoked(account)).await {
                return;
            }
        }
    }

    /// Returns a code that works once, for 10 minutes, and only for the same `purpose`, such as the id and
    /// the redirect URI of an OAuth client.
    pub async fn issue_code(&self, name: &str, purpose: &str) -> Result<String, AccountError> {
        self.insert(random_token(), name, hash(purpose), Some(CODE_LIFETIME)).await
    }

    /// Uses up a code. Returns the name of its account, or [`AccountError::Unauthorized`].
    pub async fn redeem(&self, code: &str, purpose: &str) -> Result<String, AccountError> {
        let delete = "delete from account_tokens where hash = $1 and purpose = $2 and expires > $3 \
                      returning account";
        let delete = sqlx::query(delete).bind(hash(code)).bind(hash(purpose)).bind(now());
        Ok(self.0.store.fetch(delete).await?.ok_or(AccountError::Unauthorized)?.try_get(0)?)
    }

    async fn is_revoked(&self, account: &Account) -> bool {
        match &account.proof {
            Proof::Token(hash) => {
                self.by_hash(hash.clone(), ACCESS).await == Err(AccountError::Unauthorized)
            }
            Proof::Password(hash) => {
                let row = self.row(&account.name).await;
                row.is_ok_and(|row| row != Some((account.role, Some(hash.clone()))))
            }
        }
    }

    async fn by_hash(&self, hash: String, purpose: &str) -> Result<Account, AccountError> {
        let select = "select name, role from account_tokens join accounts on name = account \
                      where hash = $1 and purpose = $2 and (expires is null or expires > $3)";
        let select = sqlx::query_as(select).bind(&hash).bind(purpose).bind(now());
        let row: Option<(String, String)> = select.fetch_optional(self.0.store.pool()).await?;
        let (name, role) = row.ok_or(AccountError::Unauthorized)?;
        Ok(Account { name, role: Role::from_name(&role), proof: Proof::Token(hash) })
    }

    pub(super) async fn revoke_hash(&self, hash: String) -> Result<(), AccountError> {
        let delete = sqlx::query("delete from account_tokens where hash = $1").bind(hash);
        Ok(self.0.store.execute(delete).await.map(drop)?)
    }

    pub(super) async fn insert(
        &self,
        token: String,
        name: &str,
        purpose: String,
        lifetime: Option<Duration>,
    ) -> Result<String, AccountError> {
        // Otherwise, the token would open an account that gets this name later.
        self.role(name).await?.ok_or(AccountError::Unauthorized)?;
        let expires = lifetime.map(|time| now() + millis(time));
        let trim = "delete from account_tokens where hash in (select hash from account_tokens \
                    where account = $1 and (expires is null) = (cast($2 as bigint) is null) \
                    order by issued desc limit 100 offset 999)";
        let trim = sqlx::query(trim).bind(name.to_owned()).bind(expires);
        let insert = "insert into account_tokens(hash, account, purpose, issued, expires) \
                      values ($1, $2, $3, $4, $5) on conflict do nothing";
        let insert = sqlx::query(insert).bind(hash(&token)).bind(name.to_owned()).bind(purpose);
        let write = self.0.store.write(move |connection| {
            Box::pin(async move {
                trim.execute(&mut *connection).await?;
                insert.bind(now()).bind(expires).execute(connection).await
            })
        });
        write.await?;
        Ok(token)
    }
}
