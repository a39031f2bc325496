//! Finds the account of a request.

use std::net::SocketAddr;

use axum::extract::{ConnectInfo, FromRequestParts, OptionalFromRequestParts};
use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{AUTHORIZATION, COOKIE, UPGRADE};
use http::request::Parts;

use super::account::{Account, Client, Role};
use super::directory::Accounts;
use super::error::AccountError;

/// An extractor for an [`Account`] that refuses all but operators.
#[derive(Clone, Debug)]
pub struct Operator(pub Account);

impl<S: Sync> FromRequestParts<S> for Account {
    type Rejection = AccountError;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, AccountError> {
        account(request).await?.ok_or(AccountError::Unauthorized)
    }
}

/// Extracts `None` for a request without a valid cookie. A wrong `Authorization` is still an error.
impl<S: Sync> OptionalFromRequestParts<S> for Account {
    type Rejection = AccountError;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Option<Self>, AccountError> {
        account(request).await
    }
}

impl<S: Sync> FromRequestParts<S> for Operator {
    type Rejection = AccountError;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, AccountError> {
        let account = account(request).await?.ok_or(AccountError::Unauthorized)?;
        if account.role == Role::Operator {
            Ok(Self(account))
        } else {
            Err(AccountError::NotOperator)
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Client {
    type Rejection = AccountError;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, AccountError> {
        Ok(accounts(request)?.client(request))
    }
}

async fn account(request: &Parts) -> Result<Option<Account>, AccountError> {
    let accounts = accounts(request)?;
    if let Some(header) = request.headers.get(AUTHORIZATION) {
        let header = header.to_str().unwrap_or_default();
        return accounts.by_authorization(header, &accounts.client(request)).await.map(Some);
    }
    let cookies = request.headers.get_all(COOKIE).iter();
    let token = cookies
        .flat_map(|line| str::from_utf8(line.as_bytes()).unwrap_or_default().split(';'))
        .find_map(|cookie| cookie.trim().strip_prefix(&accounts.0.cookie)?.strip_prefix('='));
    let Some(token) = token else { return Ok(None) };
    match accounts.by_token(token).await {
        Err(AccountError::Unauthorized) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the accounts, unless a page of another origin tries to write or to open a socket.
fn accounts(request: &Parts) -> Result<&Accounts, AccountError> {
    let acts = !request.method.is_safe() || request.headers.contains_key(UPGRADE);
    if acts && crate::origin::is_foreign(&request.headers) {
        return Err(AccountError::CrossSite);
    }
    let missing = || AccountError::unavailable("the route is not inside of `Accounts::serve`");
    request.extensions.get().ok_or_else(missing)
}

impl Accounts {
    /// Returns the account for the value of a header `Authorization`. `Basic` without a name takes a token
    /// as its password.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`by_token`](Self::by_token) and [`by_password`](Self::by_password).
    pub async fn by_authorization(
        &self,
        header: &str,
        client: &Client,
    ) -> Result<Account, AccountError> {
        let (scheme, value) = header.split_once(' ').unwrap_or_default();
        if scheme.eq_ignore_ascii_case("bearer") {
            return self.by_token(value.trim()).await;
        }
        let pair = BASE64_STANDARD.decode(value.trim()).unwrap_or_default();
        let pair = str::from_utf8(&pair).unwrap_or_default().split_once(':');
        match pair.filter(|_| scheme.eq_ignore_ascii_case("basic")) {
            Some(("", token)) => self.by_token(token).await,
            Some((name, password)) => self.by_password(name, password, client).await,
            None => Err(AccountError::Unauthorized),
        }
    }

    fn client(&self, request: &Parts) -> Client {
        let peer = request.extensions.get::<ConnectInfo<SocketAddr>>().map(|peer| peer.ip());
        let address = self.0.clients.address(peer, &request.headers);
        Client(
            address.map(|address| self.0.clients.network(address).to_string()).unwrap_or_default(),
        )
    }
}
