//! Finds the person behind a request, and limits the changes and the running reads of that person.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use common::accounts::{self, Account};
use http::{HeaderMap, header::AUTHORIZATION, request::Parts};
use voussoir::breaker::BulkheadPermit;

use crate::app::App;
use crate::error::{FeedError, Result};

/// The header with which a service or an operator names another person.
const ACT_FOR: &str = "act-for";

/// The access that a person has given to an app. The token of an app is `ACCESS.SECRET`.
pub(super) const READ: &str = "read";
pub(super) const WRITE: &str = "write";

pub(super) struct Caller {
    pub(super) app: Arc<App>,
    pub(super) id: i64,
    /// The start of the URLs in the response.
    pub(super) origin: String,
    /// Changes have a rate limit instead.
    _read_permit: Option<BulkheadPermit>,
}

impl FromRequestParts<Arc<App>> for Caller {
    type Rejection = FeedError;

    async fn from_request_parts(request: &mut Parts, app: &Arc<App>) -> Result<Self> {
        let is_change = !request.method.is_safe();
        let account = if let Some((access, secret)) = token_of_app(&request.headers) {
            let account = app.accounts.by_app_token(secret, access).await;
            accounts::record(request, &account);
            let account = account?;
            if is_change && access != WRITE {
                return Err(FeedError::Forbidden("This app may only read."));
            }
            account
        } else {
            Account::from_request_parts(request, app).await?
        };
        let other = request.headers.get(ACT_FOR).map(|name| name.to_str().unwrap_or_default());
        let name = other.unwrap_or(&account.name);
        if !account.acts_for(name) {
            return Err(FeedError::Forbidden("Only services and operators act for other people."));
        }

        let permit =
            if is_change { None } else { Some(app.reads.for_key(name).acquire_async().await?) };
        let id = app.person_named(name).await?.ok_or(FeedError::NotFound("person"))?;
        if is_change {
            app.count_changes(id, 1)?;
        }

        let origin = origin(&request.headers)?;
        Ok(Self { app: Arc::clone(app), id, origin, _read_permit: permit })
    }
}

fn token_of_app(headers: &HeaderMap) -> Option<(&str, &str)> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let parts = token.split_once('.').filter(|(access, _)| [READ, WRITE].contains(access));
    parts.filter(|_| scheme.eq_ignore_ascii_case("bearer"))
}

pub(super) fn origin(headers: &HeaderMap) -> Result<String> {
    common::origin::own(headers).ok_or_else(|| FeedError::invalid("Host", "a name or an address"))
}
