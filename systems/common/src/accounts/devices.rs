//! The device cookie, by which an account recognizes a browser.
//!
//! The database decides whether a browser is known. But the rate limit comes before any query, and must not reject
//! the browser because others on its network guess passwords. So the cookie also has a signature, which selects a share.

use http::HeaderMap;
use http::header::COOKIE;

use super::account::Account;
use super::directory::Accounts;
use super::error::AccountError;
use super::tokens::{hash, random_token};
use crate::db::sql;
use crate::server::cookies;
use crate::{ClientInfo, disk};

/// The most signatures that one request makes the server check.
const MAX_CHECKED: usize = 8;

impl Accounts {
    /// Returns the name of the cookie.
    pub(super) fn device_cookie(&self, account: &str) -> String {
        format!("{}_device_{account}", self.0.system)
    }

    /// Returns the account of the first device cookie with a valid signature. The account may have forgotten it.
    pub(crate) fn account_of_browser(&self, headers: &HeaderMap) -> Option<String> {
        let key = self.0.device_key.get()?;
        let prefix = self.device_cookie("");

        cookies(headers.get_all(COOKIE))
            .filter_map(|(name, value)| Some((name.strip_prefix(&prefix)?, value)))
            .take(MAX_CHECKED)
            .find(|(account, value)| is_signed(key, account, value))
            .map(|(account, _)| account.to_owned())
    }

    /// Makes a browser known, and returns the value of its cookie. A known browser keeps its value, so that it does
    /// not displace the other browsers of the account.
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

    /// Returns the key for signatures. The first node creates it.
    pub(super) async fn device_key(&self) -> Result<&str, AccountError> {
        let load = || async {
            let db = &self.0.db;
            let select = || sql!("select value from account_secrets where name = 'devices'");
            // A read comes first, so that a node also starts while the database cannot write.
            if let Some(key) = db.optional(select()).await? {
                return Ok::<String, AccountError>(key);
            }

            let insert = sql!(
                "insert into account_secrets(name, value) values ('devices', :key) on conflict do nothing",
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
