//! Adds accounts, and finds them by name.

use std::sync::Arc;

use tokio::sync::OnceCell;

use super::account::{Account, Proof, Role, is_name};
use super::error::AccountError;
use super::passwords::Passwords;
use super::revocation::Rechecks;
use crate::Error;
use crate::db::{Db, sql};

/// The accounts of a database. Cloning is cheap.
#[derive(Clone)]
#[allow(missing_debug_implementations)]
pub struct Accounts(pub(super) Arc<Directory>);

pub(super) struct Directory {
    pub(super) db: Db,
    /// The system's name, which prefixes the names of its cookies. Browsers do not separate cookies
    /// by port, so systems on the same host would otherwise overwrite each other's cookies.
    pub(super) system: String,
    pub(super) passwords: Passwords,
    pub(super) rechecks: Rechecks,
    /// The key for signing device cookies. All nodes use the same key.
    pub(super) device_key: OnceCell<String>,
}

impl Accounts {
    /// Creates a handle to the accounts in a database whose schema includes
    /// [`SCHEMA`](super::SCHEMA). Call it inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// Returns an error if the operating system cannot provide random numbers.
    pub fn new(db: Db, system: &str) -> Result<Self, Error> {
        let passwords = Passwords::new()?;
        Ok(Self(Arc::new(Directory {
            rechecks: Rechecks::new(db.clone()),
            db,
            system: system.to_owned(),
            passwords,
            device_key: OnceCell::new(),
        })))
    }

    /// Adds an account, and returns it so that you can pass it to [`issue`](Self::issue). An
    /// account without a password can only authenticate with tokens.
    ///
    /// # Errors
    ///
    /// Returns an error if the name or the password is invalid, or if the name is in use.
    pub async fn add(
        &self,
        name: &str,
        role: Role,
        password: Option<&str>,
    ) -> Result<Account, AccountError> {
        if !is_name(name) {
            return Err(AccountError::InvalidName);
        }

        let hash = match password {
            Some(password) => Some(self.0.passwords.hash(password).await?),
            None => None,
        };

        let insert = sql!(
            "insert into accounts(name, role, password) values (:name, :role, :hash)
             on conflict do nothing returning generation",
            name,
            role,
            hash
        );
        let generation = self.0.db.optional(insert).await?.ok_or(AccountError::NameTaken)?;
        Ok(Account { name: name.to_owned(), role, generation, proof: Proof::Password })
    }

    /// Returns the role of an account, even of a disabled one, or `None` if the account does not
    /// exist.
    ///
    /// # Errors
    ///
    /// Returns an error if the database is not available.
    pub async fn role(&self, name: &str) -> Result<Option<Role>, AccountError> {
        if !is_name(name) {
            return Ok(None);
        }
        Ok(self.0.db.optional(sql!("select role from accounts where name = :name", name)).await?)
    }

    /// Returns an account without checking any credentials. Use this only for the command line, the
    /// `arcade` launcher, and tests, never for a user's request.
    ///
    /// # Errors
    ///
    /// Returns [`AccountError::Unauthorized`] if the account does not exist or is disabled.
    pub async fn without_proof(&self, name: &str) -> Result<Account, AccountError> {
        let select =
            sql!("select role, generation from accounts where name = :name and disabled = 0", name);
        let (role, generation) =
            self.0.db.optional(select).await?.ok_or(AccountError::Unauthorized)?;
        Ok(Account { name: name.to_owned(), role, generation, proof: Proof::Password })
    }
}
