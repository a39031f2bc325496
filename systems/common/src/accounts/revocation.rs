//! Revokes the tokens and sessions of an account, on all nodes.
//!
//! To lock a thief out, deleting an account's tokens is not enough, because a request checks its
//! credentials first and creates a token later. A thief who requests new tokens in a loop would
//! have a request in flight during the deletion, and would keep the account. `revoke_all` therefore
//! also increments the account's *generation*. An authenticated `Account` carries the generation in
//! which its credentials were checked, and cannot create tokens once that generation is out of
//! date. Tokens are looked up in the database each time, so a revoked token is rejected on every
//! node.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::account::{Account, Generation, Proof, TokenHash, is_name};
use super::directory::Accounts;
use super::error::AccountError;
use super::tokens::{FROM_VALID_TOKENS, hash};
use crate::db::{self, Batcher, Db, DbError, Tx, sql};
use crate::{ClientInfo, disk};

/// How often a long-lived connection or request checks whether its credentials have been revoked.
pub(super) const RECHECK: Duration = Duration::from_secs(10);

/// Batches the periodic revocation checks of a node's open connections.
pub(super) struct Rechecks {
    start: Instant,
    batcher: Batcher<Account, bool>,
}

impl Rechecks {
    pub(super) fn new(db: Db) -> Self {
        let batcher = Batcher::new(move |accounts: Vec<Account>| {
            let db = db.clone();
            async move { are_revoked(&db, &accounts).await }
        });
        Self { start: Instant::now(), batcher }
    }
}

// The methods that return a `Result` fail if the database is not available.
#[allow(clippy::missing_errors_doc)]
impl Accounts {
    /// Revokes a token, and any tokens that were created using that token.
    pub async fn revoke(&self, token: &str) -> Result<(), AccountError> {
        self.revoke_hash(&hash(token)).await
    }

    /// Revokes all tokens, sessions, and single-use codes of an account, and ends its connections.
    pub async fn revoke_all(&self, name: &str) -> Result<(), AccountError> {
        disk::with_reserve(async {
            let mut tx = self.0.db.begin().await?;
            revoke_all(&mut tx, name).await?;
            Ok(tx.commit().await?)
        })
        .await
    }

    /// Disables an account and revokes its tokens, or enables it again. The account's data is kept.
    pub async fn set_disabled(&self, name: &str, disabled: bool) -> Result<(), AccountError> {
        self.role(name).await?.ok_or(AccountError::UnknownAccount)?;

        disk::with_reserve(async {
            let mut tx = self.0.db.begin().await?;
            let update = sql!(
                "update accounts set disabled = :disabled
                 where name = :name and disabled <> :disabled",
                name,
                disabled
            );
            if tx.execute(update).await? > 0 {
                revoke_all(&mut tx, name).await?;
            }
            Ok(tx.commit().await?)
        })
        .await
    }

    /// Replaces the password of an account, and revokes all of its tokens. Returns the account,
    /// newly authenticated.
    ///
    /// The current password is required, so that someone with a stolen token cannot take the
    /// account from its owner.
    pub async fn change_password(
        &self,
        name: &str,
        current: &str,
        new: &str,
        client: &ClientInfo,
    ) -> Result<Account, AccountError> {
        let account = self.by_password(name, current, client).await?;
        self.set_password(&account, new).await
    }

    /// Waits until the token or the password with which `account` was authenticated is no longer
    /// valid, so that you can close its connection. Checks every 10 seconds, in batches of up to
    /// 500 connections.
    ///
    /// While the database is not available, the connection stays open (it fails open).
    pub async fn revoked(&self, account: &Account) {
        loop {
            // Sleep until the next multiple of `RECHECK`, so that all connections wake up together
            // and the batcher can combine their queries.
            let Rechecks { start, batcher } = &self.0.rechecks;
            let periods = start.elapsed().as_secs() / RECHECK.as_secs() + 1;
            sleep_until(*start + Duration::from_secs(periods * RECHECK.as_secs())).await;

            // Box the future, so that it takes up no memory while the connection is idle.
            if Box::pin(batcher.call(account.clone())).await.unwrap_or(false) {
                return;
            }
        }
    }

    pub(super) async fn is_revoked(&self, account: &Account) -> bool {
        let answers = are_revoked(&self.0.db, std::slice::from_ref(account)).await;
        answers.is_ok_and(|answers| answers == [true])
    }

    pub(super) async fn revoke_hash(&self, hash: &TokenHash) -> Result<(), AccountError> {
        let delete = sql!("delete from account_tokens where hash = :hash or parent = :hash", hash);
        disk::with_reserve(self.0.db.execute(delete)).await?;
        Ok(())
    }

    pub(super) async fn set_password(
        &self,
        account: &Account,
        password: &str,
    ) -> Result<Account, AccountError> {
        let Account { name, role, generation, .. } = account;
        let hash = self.0.passwords.hash(password).await?;

        disk::with_reserve(async {
            let mut tx = self.0.db.begin().await?;
            let update = sql!(
                "update accounts set password = :hash
                 where name = :name and generation = :generation",
                hash,
                name,
                generation
            );
            if tx.execute(update).await? == 0 {
                return Err(AccountError::Unauthorized);
            }

            revoke_all(&mut tx, name).await?;
            // Forget the known browsers and networks. Otherwise, a thief who signed in with the old
            // password would stay exempt from the account's limit on guesses.
            tx.execute(sql!("delete from account_devices where account = :name", name)).await?;
            let generation =
                tx.one(sql!("select generation from accounts where name = :name", name)).await?;
            tx.commit().await?;

            Ok(Account { name: name.clone(), role: *role, generation, proof: Proof::Password })
        })
        .await
    }
}

/// Returns for each account whether its token or its password is no longer valid.
async fn are_revoked(db: &Db, accounts: &[Account]) -> Result<Vec<bool>, DbError> {
    let hashes: Vec<_> = accounts.iter().filter_map(|account| account.proof.token()).collect();
    let mut valid_tokens = HashSet::<TokenHash>::new();
    if !hashes.is_empty() {
        let mut select = sql!("select token.hash");
        select.push(sql!(FROM_VALID_TOKENS));
        select.push(sql!("and token.hash in :hashes", hashes = db::list(hashes)));
        valid_tokens.extend(db.all::<TokenHash>(select).await?);
    }

    let without_token = accounts.iter().filter(|account| account.proof.token().is_none());
    let names: Vec<_> = without_token.map(|account| &account.name).collect();
    let mut generations = HashMap::<String, Generation>::new();
    if !names.is_empty() {
        let select = sql!(
            "select name, generation from accounts where name in :names and disabled = 0",
            names = db::list(names)
        );
        generations.extend(db.all::<(String, Generation)>(select).await?);
    }

    let is_revoked = |account: &Account| match account.proof.token() {
        Some(hash) => !valid_tokens.contains(hash),
        None => generations.get(&account.name) != Some(&account.generation),
    };
    Ok(accounts.iter().map(is_revoked).collect())
}

async fn revoke_all(tx: &mut Tx, name: &str) -> Result<(), AccountError> {
    let raise = sql!("update accounts set generation = generation + 1 where name = :name", name);
    if !is_name(name) || tx.execute(raise).await? == 0 {
        return Err(AccountError::UnknownAccount);
    }

    let delete = sql!("delete from account_tokens where account = :name or grantor = :name", name);
    tx.execute(delete).await?;
    Ok(())
}
