//! Middleware that makes `Accounts` available to the extractors, and cancels long requests whose
//! credentials are revoked.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::HeaderValue;
use http::header::{REFERER, WWW_AUTHENTICATE};
use tokio::time::{Instant, sleep};

use super::account::Account;
use super::directory::Accounts;
use super::error::AccountError;
use super::revocation::RECHECK;

/// If a read-only request takes longer than this, its credentials are checked again before the
/// response is sent. Otherwise, a long poll could return events that happened after a revocation.
const LONG_READ: Duration = Duration::from_secs(1);

/// The request extension that connects the extractors to this middleware.
#[derive(Clone)]
pub(super) struct Context {
    pub(super) accounts: Accounts,
    /// The account of the request, once an extractor has verified it.
    pub(super) verified: Arc<OnceLock<Account>>,
}

impl Context {
    async fn is_revoked(&self) -> bool {
        let Some(account) = self.verified.get() else { return false };
        Box::pin(self.accounts.is_revoked(account)).await
    }

    async fn revoked(&self) {
        loop {
            sleep(RECHECK).await;
            if self.is_revoked().await {
                return;
            }
        }
    }
}

pub(super) async fn provide(
    State(accounts): State<Accounts>,
    mut request: Request,
    next: Next,
) -> Response {
    let started = Instant::now();
    let is_read = request.method().is_safe();
    let is_from_page = request.headers().contains_key(REFERER);
    let context = Context { accounts, verified: Arc::default() };
    request.extensions_mut().insert(context.clone());

    // Cancel the request if its credentials are revoked while it runs. Otherwise, a thief could
    // begin an upload, and finish it hours after the revocation.
    let mut response = tokio::select! {
        biased;
        response = next.run(request) => response,
        () = context.revoked() => AccountError::Unauthorized.into_response(),
    };
    let is_long_read = is_read && response.status().is_success() && started.elapsed() > LONG_READ;
    if is_long_read && context.is_revoked().await {
        response = AccountError::Unauthorized.into_response();
    }

    // For requests from a web page, replace the `Basic` challenge with `Bearer`. `Basic` would make
    // the browser cover the page with a password dialog.
    if is_from_page && let Some(challenge) = response.headers_mut().get_mut(WWW_AUTHENTICATE) {
        *challenge = HeaderValue::from_static("Bearer");
    }

    response
}
