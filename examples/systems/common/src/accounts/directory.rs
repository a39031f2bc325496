//! Adds accounts, and finds them by name and password.

use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest, Sha256};
use voussoir::cache::Cache;
use voussoir::tower::{ClientSource, TrustedProxies};

use super::account::{Account, Client, Proof, Role, is_name};
use super::error::AccountError;
use super::options::AccountOptions;
use super::passwords::{Guesses, Hasher};
use crate::{Error, Store};

/// The time for which a correct password is not hashed again. WebDAV clients send it with each request.
const CACHED_FOR: Duration = Duration::from_secs(10);

/// The accounts of a database. Cloning is cheap.
#[derive(Clone)]
#[allow(missing_debug_implementations)]
pub struct Accounts(pub(super) Arc<Directory>);

pub(super) struct Directory {
    pub(super) store: Store,
    /// Cookies ignore ports, so each system needs its own name.
    pub(super) cookie: String,
    pub(super) clients: ClientSource,
    pub(super) hasher: Hasher,
    guesses: Guesses,
    /// Accounts by the hash of `secret`, client, name, and password.
    verified: Cache<[u8; 32], Account>,
    secret: [u8; 32],
}

impl Accounts {
    /// Creates the accounts of a database whose schema contains [`SCHEMA`](super::SCHEMA).
    ///
    /// # Errors
    ///
    /// Returns an error if the operating system has no random numbers.
    pub fn new(store: Store, system: &str, options: &AccountOptions) -> Result<Self, Error> {
        let mut secret = [0; 32];
        getrandom::fill(&mut secret)?;
        Ok(Self(Arc::new(Directory {
            store,
            cookie: format!("{system}_session"),
            clients: ClientSource::new(TrustedProxies::networks(options.trust.iter().copied())),
            hasher: Hasher::new(),
            guesses: Guesses::new(),
            verified: Cache::builder(10_000).ttl(CACHED_FOR).build()?,
            secret,
        })))
    }

    /// Adds an account. Without a password, the account can only use tokens.
    ///
    /// # Errors
    ///
    /// Returns an error if the name or the password is invalid, or if the name is in use.
    pub async fn add(
        &self,
        name: &str,
        role: Role,
        password: Option<&str>,
    ) -> Result<(), AccountError> {
        if !is_name(name) {
            return Err(AccountError::InvalidName);
        }
        let hash = match password {
            Some(password) => Some(self.0.hasher.hash(password).await?),
            None => None,
        };
        let insert =
            "insert into accounts(name, role, password) values ($1, $2, $3) on conflict do nothing";
        let insert = sqlx::query(insert).bind(name.to_owned()).bind(role.name()).bind(hash);
        if self.0.store.execute(insert).await? == 1 { Ok(()) } else { Err(AccountError::NameTaken) }
    }

    /// Returns the role of an account, or `None` if the account does not exist.
    ///
    /// # Errors
    ///
    /// Returns an error if the database is not available.
    pub async fn role(&self, name: &str) -> Result<Option<Role>, AccountError> {
        Ok(self.row(name).await?.map(|(role, _)| role))
    }

    /// Returns the account with this name and password.
    ///
    /// # Errors
    ///
    /// Returns an error if the password is wrong, or if there were too many wrong passwords.
    pub async fn by_password(
        &self,
        name: &str,
        password: &str,
        client: &Client,
    ) -> Result<Account, AccountError> {
        let (Directory { guesses, verified, secret, .. }, Client(client)) = (&*self.0, client);
        if !is_name(name) {
            return Err(AccountError::Unauthorized);
        }
        // Otherwise, a client over its limit could go on guessing the passwords in the cache.
        guesses.peek(client, name)?;
        let key =
            Sha256::new_with_prefix(secret).chain_update(format!("{client} {name} {password}"));
        let key: [u8; 32] = key.finalize().into();
        let account = verified.get_or_load_async(&key, |_| {
            let (accounts, client) = (self.clone(), client.clone());
            let (name, password) = (name.to_owned(), password.to_owned());
            async move {
                accounts.0.guesses.count(&client, &name)?;
                let account = accounts.verify(&name, &password).await;
                if account != Err(AccountError::Unauthorized) {
                    accounts.0.guesses.refund(&client, &name);
                }
                account
            }
        });
        account.await.map_err(|error| error.into_loader_error(AccountError::unavailable))
    }

    async fn verify(&self, name: &str, password: &str) -> Result<Account, AccountError> {
        let (role, hash) = self.row(name).await?.unwrap_or_default();
        let is_correct = self.0.hasher.verify(password, hash.clone()).await?;
        let hash = hash.filter(|_| is_correct).ok_or(AccountError::Unauthorized)?;
        Ok(Account { name: name.to_owned(), role, proof: Proof::Password(hash) })
    }

    /// Returns the role and the hash of the password.
    pub(super) async fn row(
        &self,
        name: &str,
    ) -> Result<Option<(Role, Option<String>)>, AccountError> {
        if !is_name(name) {
            return Ok(None);
        }
        let select = sqlx::query_as("select role, password from accounts where name = $1");
        let row: Option<(String, _)> =
            select.bind(name).fetch_optional(self.0.store.pool()).await?;
        Ok(row.map(|(role, hash)| (Role::from_name(&role), hash)))
    }
}
