//! Creates the accounts that the command line asks for, and tells the operator how to sign in.

use std::net::{Ipv4Addr, SocketAddr};

use super::account::{Account, Role};
use super::directory::Accounts;
use super::error::AccountError;
use super::options::AccountOptions;
use super::tokens::{ACCESS, Grant, hash, random_token};
use crate::Error;
use crate::db::sql;

/// The `purpose` of the single-use code in a sign-in link.
pub(super) const LINK: &str = "sign-in link";

/// The names of the accounts that were created or reset, each with the code for its sign-in link.
#[derive(Debug)]
#[must_use = "print the links when the address is known"]
pub struct Welcome(Vec<(String, String)>);

impl Welcome {
    /// Prints the links. Each works once.
    pub fn print(self, mut address: SocketAddr) {
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        for (name, code) in self.0 {
            // Put the code in the URL's fragment, which browsers do not send, so that it stays out
            // of proxy logs.
            println!("sign in as {name}: http://{address}/#sign-in={code}");
        }
    }
}

impl Accounts {
    /// Creates the accounts that the options ask for, and prints their random passwords. The demo
    /// accounts `ada` and `bob` are only created if the database has no accounts yet.
    ///
    /// # Errors
    ///
    /// Returns an error if an option is invalid or the database is not available.
    pub async fn set_up(&self, options: &AccountOptions) -> Result<Welcome, Error> {
        // Load the key that signs device cookies now, so that the rate limit recognizes those
        // cookies from the first request on.
        self.device_key().await?;

        let any: Option<String> =
            self.0.db.optional(sql!("select name from accounts limit 1")).await?;
        let is_demo = !options.no_demo && any.is_none();
        let mut new =
            if is_demo { vec![("ada", Role::Operator), ("bob", Role::User)] } else { vec![] };
        new.extend(options.add_account.iter().map(|name| (name.as_str(), options.role)));

        let password =
            || options.demo_password.clone().unwrap_or_else(|| random_token().split_off(12));

        let mut links = Vec::new();
        for (name, role) in new {
            let password = password();
            match self.add(name, role, Some(&password)).await {
                Ok(account) => links.push(self.announce(account, &password, options).await?),
                Err(AccountError::NameTaken) => tracing::info!(name, "the account exists already"),
                Err(error) => {
                    return Err(format!("cannot add the account {name:?}: {error}").into());
                }
            }
        }

        for name in &options.reset_password {
            let password = password();
            let account = self.reset(name, &password).await?;
            links.push(self.announce(account, &password, options).await?);
        }

        for service in &options.service_token {
            self.add_service(service).await?;
        }

        Ok(Welcome(links))
    }

    /// Prints the password if it is random, and returns the account's name and a sign-in code. The
    /// password is printed right away, so that it is not lost if the rest of the startup fails.
    async fn announce(
        &self,
        account: Account,
        password: &str,
        options: &AccountOptions,
    ) -> Result<(String, String), Error> {
        if options.demo_password.is_none() {
            println!("password of {}: {password}", account.name);
        }

        let code = self.issue_code(&account, LINK).await?;
        Ok((account.name, code))
    }

    /// Sets a new password. This also enables the account, so that an operator can always regain
    /// access from the command line.
    async fn reset(&self, name: &str, password: &str) -> Result<Account, Error> {
        let reset = async {
            self.set_disabled(name, false).await?;
            self.set_password(&self.without_proof(name).await?, password).await
        };
        let error = |error| format!("cannot reset the password of {name:?}: {error}").into();
        reset.await.map_err(error)
    }

    async fn add_service(&self, option: &str) -> Result<(), Error> {
        let (name, token) = option.split_once('=').filter(|(_, token)| token.len() >= 16).ok_or(
            "invalid --service-token: expected NAME=TOKEN, with a token of at least 16 characters",
        )?;

        if let Err(error) = self.add(name, Role::Service, None).await
            && self.role(name).await? != Some(Role::Service)
        {
            return Err(format!("cannot add the service {name:?}: {error}").into());
        }

        let service = match self.without_proof(name).await {
            Err(AccountError::Unauthorized) => {
                tracing::warn!(name, "ignored --service-token, because the service is disabled");
                return Ok(());
            }
            service => service?,
        };
        self.insert(token.to_owned(), Grant::by(&service, ACCESS)?).await?;

        if self.by_token(token).await?.name != name {
            return Err(
                format!("the token of the service {name:?} belongs to another account").into()
            );
        }

        let others = sql!(
            "delete from account_tokens where account = :name and hash <> :hash",
            name,
            hash = hash(token)
        );
        self.0.db.execute(others).await?;
        Ok(())
    }
}
