//! Tokens for programs and cookies, and single-use codes. The database holds only their hashes.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use sha2::{Digest, Sha256};

use super::account::{Account, Generation, Proof, Role, TokenHash};
use super::directory::Accounts;
use super::error::AccountError;
use super::extract::Operator;
use crate::db::{self, sql};

/// The `purpose` that is stored with ordinary tokens. Single-use codes are in the same table, but
/// their `purpose` is always a hash, so a code can never be used as a token.
pub(super) const ACCESS: &str = "access";

/// The lifetime of a single-use code, which is the maximum that RFC 6749 recommends.
const CODE_LIFETIME: Duration = Duration::from_secs(600);

/// The SQL clauses that select valid tokens. A token is valid unless it has expired, its parent has
/// expired or been revoked, or its account is disabled.
pub(super) const FROM_VALID_TOKENS: &str = "
    from account_tokens token
    join accounts on name = token.account
    left join account_tokens origin on origin.hash = token.parent
    where disabled = 0
        and (token.expires is null or token.expires > now_ms())
        and (token.parent is null or origin.hash is not null)
        and (origin.expires is null or origin.expires > now_ms())";

/// Returns 128 random bits as 32 hexadecimal digits.
///
/// # Panics
///
/// Panics if the operating system cannot provide random numbers. In that case, [`Accounts::new`]
/// also fails.
pub fn random_token() -> String {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system has random numbers");
    format!("{:032x}", u128::from_le_bytes(bytes))
}

pub(super) fn hash(token: &str) -> TokenHash {
    TokenHash(BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(token)))
}

/// The properties of a token that is about to be issued.
pub(super) struct Grant<'a> {
    /// The authenticated account that creates the token. Revoking this account's tokens also
    /// revokes the new token.
    grantor: &'a Account,
    /// The account that the token gives access to.
    account: &'a str,
    /// The token that the new one depends on. When the parent expires or is revoked, the new token
    /// becomes invalid, too.
    parent: Option<&'a TokenHash>,
    purpose: &'a str,
    lifetime: Option<Duration>,
}

impl<'a> Grant<'a> {
    pub(super) fn by(grantor: &'a Account, purpose: &'a str) -> Result<Self, AccountError> {
        let parent = match &grantor.proof {
            Proof::Password => None,
            Proof::Session(hash) | Proof::Token(hash) => Some(hash),
            Proof::Code { parent } => parent.as_ref(),
            // A derived token cannot be a parent. This rules out chains of parents, so that a
            // single join can tell whether a token is valid.
            Proof::Derived(_) => return Err(AccountError::DerivedToken),
        };
        Ok(Self { grantor, account: &grantor.name, parent, purpose, lifetime: None })
    }
}

/// A valid token, and its account.
struct TokenRow {
    name: String,
    role: Role,
    generation: Generation,
    purpose: String,
    expires: Option<i64>,
    parent: Option<TokenHash>,
}
db::from_row!(TokenRow { name, role, generation, purpose, expires, parent });

// These methods fail if the database is not available. Those that issue a token or a code fail with
// `Unauthorized` if the account's tokens were all revoked after it was authenticated.
#[allow(clippy::missing_errors_doc)]
impl Accounts {
    /// Returns a new token for an account. If the account was authenticated with a token or a
    /// session, the new token is *derived*: it is only valid as long as that parent is, and it
    /// cannot create further tokens.
    ///
    /// An account keeps only its newest 1,000 tokens of each kind. There are four kinds, depending
    /// on whether a token has a lifetime, and on whether it is derived.
    pub async fn issue(
        &self,
        account: &Account,
        lifetime: Option<Duration>,
    ) -> Result<String, AccountError> {
        self.insert(random_token(), Grant { lifetime, ..Grant::by(account, ACCESS)? }).await
    }

    /// Returns a token with which an operator can act as another account. The token becomes invalid
    /// when the tokens of either the operator or that account are revoked.
    pub async fn impersonate(
        &self,
        Operator(operator): &Operator,
        account: &str,
        lifetime: Duration,
    ) -> Result<String, AccountError> {
        // Check that the account exists. Otherwise, the token would give access to whichever
        // account gets this name later.
        self.role(account).await?.ok_or(AccountError::UnknownAccount)?;

        let grant = Grant { account, lifetime: Some(lifetime), ..Grant::by(operator, ACCESS)? };
        self.insert(random_token(), grant).await
    }

    /// Returns the account of a token, or [`AccountError::Unauthorized`].
    pub async fn by_token(&self, token: &str) -> Result<Account, AccountError> {
        self.by_purpose(token, ACCESS).await
    }

    /// Returns a new token for a third-party app. Only [`by_app_token`](Self::by_app_token) with
    /// the same `scope` accepts it, so the app cannot create other tokens.
    pub async fn issue_to_app(
        &self,
        account: &Account,
        scope: &str,
    ) -> Result<String, AccountError> {
        self.insert(random_token(), Grant::by(account, &format!("app {scope}"))?).await
    }

    /// Returns the account for a token from `issue_to_app`. Whatever the account's role, the result
    /// has only the permissions of a user.
    pub async fn by_app_token(&self, token: &str, scope: &str) -> Result<Account, AccountError> {
        let account = self.by_purpose(token, &format!("app {scope}")).await?;
        Ok(Account { role: Role::User, proof: Proof::Derived(hash(token)), ..account })
    }

    /// Returns a single-use code that is valid for 10 minutes. Redeeming the code requires the same
    /// `purpose`, which can be, for example, the id and the redirect URI of an OAuth client.
    pub async fn issue_code(
        &self,
        account: &Account,
        purpose: &str,
    ) -> Result<String, AccountError> {
        self.issue_code_for(account, purpose, CODE_LIFETIME).await
    }

    pub(super) async fn issue_code_for(
        &self,
        account: &Account,
        purpose: &str,
        lifetime: Duration,
    ) -> Result<String, AccountError> {
        let purpose = hash(purpose).0;
        let mut grant = Grant { lifetime: Some(lifetime), ..Grant::by(account, &purpose)? };

        // Do not tie the code to a session. Users sign in just to authorize an app, and expect the
        // app to keep working after they sign out.
        if let Proof::Session(_) = account.proof {
            grant.parent = None;
        }

        self.insert(random_token(), grant).await
    }

    /// Uses up a code. Returns its account, or [`AccountError::Unauthorized`].
    pub async fn redeem(&self, code: &str, purpose: &str) -> Result<Account, AccountError> {
        // Revoking an account's tokens increments the account's `generation`. Delete the code and
        // read the generation in one statement. With two statements, a revocation could come in
        // between, and the returned `Account` would carry the new generation and so survive the
        // revocation.
        let delete = sql!(
            "delete from account_tokens
             where hash = :code and purpose = :purpose and expires > now_ms()
             returning account, parent,
                 (select role from accounts where name = account_tokens.account),
                 (select generation from accounts where name = account_tokens.account)",
            code = hash(code),
            purpose = hash(purpose)
        );
        let (name, parent, role, generation) =
            self.0.db.optional(delete).await?.ok_or(AccountError::Unauthorized)?;
        Ok(Account { name, role, generation, proof: Proof::Code { parent } })
    }

    async fn by_purpose(&self, token: &str, purpose: &str) -> Result<Account, AccountError> {
        let hash = hash(token);
        let row = self.valid_token(&hash).await?.filter(|row| row.purpose == purpose);
        let TokenRow { name, role, generation, expires, parent, .. } =
            row.ok_or(AccountError::Unauthorized)?;

        let proof = match (parent, expires) {
            (Some(_), _) => Proof::Derived(hash),
            (None, Some(_)) => Proof::Session(hash),
            (None, None) => Proof::Token(hash),
        };
        Ok(Account { name, role, generation, proof })
    }

    async fn valid_token(&self, hash: &TokenHash) -> Result<Option<TokenRow>, AccountError> {
        let mut select =
            sql!("select name, role, generation, token.purpose, token.expires, token.parent");
        select.push(sql!(FROM_VALID_TOKENS));
        select.push(sql!("and token.hash = :hash", hash));
        Ok(self.0.db.optional(select).await?)
    }

    /// Stores a token. Fails if the grantor's tokens have been revoked since the grantor was
    /// authenticated.
    pub(super) async fn insert(
        &self,
        token: String,
        Grant { grantor, account, parent, purpose, lifetime }: Grant<'_>,
    ) -> Result<String, AccountError> {
        let mut tx = self.0.db.begin().await?;

        // Lock the grantor's row in `accounts`. A revocation updates that row before it deletes the
        // account's tokens, so there are only two cases. Either the revocation comes first and this
        // check fails, or the revocation waits for our commit and then deletes the new token, too.
        let is_current = sql!(
            "select generation from accounts
             where name = :name and generation = :generation and disabled = 0
             for share",
            name = grantor.name,
            generation = grantor.generation
        );
        tx.optional::<Generation>(is_current).await?.ok_or(AccountError::Unauthorized)?;

        let trim = sql!(
            "delete from account_tokens where hash in (
                 select hash from account_tokens
                 where account = :account and (expires is null) = (:lifetime is null)
                     and (parent is null) = (:parent is null)
                 order by issued desc limit 100 offset 999)",
            account,
            lifetime,
            parent
        );
        tx.execute(trim).await?;

        let insert = sql!(
            "insert into account_tokens(hash, account, grantor, parent, purpose, issued, expires)
             values (:hash, :account, :grantor, :parent, :purpose, now_ms(), now_ms() + :lifetime)
             on conflict do nothing",
            hash = hash(&token),
            account,
            grantor = grantor.name,
            parent,
            purpose,
            lifetime
        );
        tx.execute(insert).await?;

        tx.commit().await?;
        Ok(token)
    }
}
