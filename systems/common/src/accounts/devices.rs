//! The device cookie, by which an account recognizes a browser.
//!
//! The database records which browsers are known. However, the rate limit is applied before any
//! query, and must not reject a known browser just because other clients on the same network are
//! guessing passwords. The cookie is therefore also signed, so that the server can give the browser
//! a separate rate limit without asking the database.

use http::HeaderMap;
use http::header::COOKIE;

use super::account::Account;
use super::directory::Accounts;
use super::error::AccountError;
use super::tokens::{hash, random_token};
use crate::db::sql;
use crate::server::cookies;
use crate::{ClientInfo, disk};

/// The maximum number of cookie signatures that the server checks for one request.
const MAX_CHECKED: usize = 8;

impl Accounts {
    /// Returns the name of the device cookie for `account`.
    pub(super) fn device_cookie(&self, account: &str) -> String {
        format!("{}_device_{account}", self.0.system)
    }

    /// Returns the account name from the first device cookie that has a valid signature. This does
    /// not query the database, so the browser may no longer be among the account's known browsers.
    pub(crate) fn account_of_browser(&self, headers: &HeaderMap) -> Option<String> {
        let key = self.0.device_key.get()?;
        let prefix = self.device_cookie("");

        cookies(headers.get_all(COOKIE))
            .filter_map(|(name, value)| Some((name.strip_prefix(&prefix)?, value)))
            .take(MAX_CHECKED)
            .find(|(account, value)| is_signed(key, account, value))
            .map(|(account, _)| account.to_owned())
    }

    /// Records the client's browser as known, and returns the value for its device cookie. A
    /// browser that is already known keeps its cookie value, so that repeated sign-ins do not push
    /// other browsers out of the account's list of known browsers.
    pub(super) async fn remember_browser(
        &self,
        account: &Account,
        client: &ClientInfo,
    ) -> Result<String, AccountError> {
        let name = &account.name;
        let key = self.device_key().await?;

        let value = match client.cookie(&self.device_cookie(name)) {
            Some(value) if is_signed(key, name, value) && self.knows(name, value).await? => {
                value.to_owned()
            }
            _ => sign(key, name, &random_token()),
        };

        self.remember(account, &hash(&value), true).await?;
        Ok(value)
    }

    async fn knows(&self, name: &str, value: &str) -> Result<bool, AccountError> {
        let select = sql!(
            "select count(*) from account_devices where account = :name and hash = :browser",
            name,
            browser = hash(value)
        );
        let count: i64 = self.0.db.one(select).await?;
        Ok(count > 0)
    }

    /// Returns the key that signs device cookies. The first node that needs the key creates it in
    /// the database.
    pub(super) async fn device_key(&self) -> Result<&str, AccountError> {
        let load = || async {
            let db = &self.0.db;
            let select = || sql!("select value from account_secrets where name = 'devices'");
            // Try to read the key before inserting one, so that a node can also start while the
            // database rejects writes.
            if let Some(key) = db.optional(select()).await? {
                return Ok::<String, AccountError>(key);
            }

            let insert = sql!(
                "insert into account_secrets(name, value) values ('devices', :key)
                 on conflict do nothing",
                key = random_token()
            );
            disk::with_reserve(db.execute(insert)).await?;
            Ok(db.one(select()).await?)
        };
        Ok(self.0.device_key.get_or_try_init(load).await?.as_str())
    }
}

/// Returns `nonce.signature`. The outer hash prevents length extension, as in HMAC.
fn sign(key: &str, account: &str, nonce: &str) -> String {
    let inner = hash(&format!("{key} {account}={nonce}")).0;
    format!("{nonce}.{}", hash(&format!("{key}:{inner}")).0)
}

fn is_signed(key: &str, account: &str, value: &str) -> bool {
    // Comparing hashes prevents a timing attack on the signature.
    value.split_once('.').is_some_and(|(nonce, _)| hash(&sign(key, account, nonce)) == hash(value))
}
