//! The routes for signing in and out, for tokens, and for new accounts.

use std::time::Duration;

use crate::routes::{Routes, delete, get, post};
use axum::Json;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use http::header::{CACHE_CONTROL, ORIGIN, REFERER, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, StatusCode};
use serde::Deserialize;
use serde_json::json;

use super::account::{Account, Proof, Role};
use super::directory::Accounts;
use super::error::AccountError;
use super::extract::Operator;
use super::set_up::LINK;
use crate::JsonBody;

/// The time for which a browser stays signed in.
const SESSION: Duration = Duration::from_secs(30 * 24 * 3600);

type Answer = Result<Response, AccountError>;

impl Accounts {
    /// Makes the extractors work in all routes of `app`, and adds these routes:
    ///
    /// | Route | Effect |
    /// |---|---|
    /// | `GET /account` | returns `{"name", "role"}`, or `null` |
    /// | `POST /account/session` | sets the cookie for `{"name", "password"}`, or for the `{"code"}` of a link |
    /// | `DELETE /account/session` | revokes the cookie or the token of the request |
    /// | `POST /account/tokens` | returns a new `{"token"}` |
    /// | `DELETE /account/tokens` | revokes all tokens and cookies of the account |
    /// | `POST /accounts` | lets operators add `{"name"}`, with an optional `role` and `password`; returns `{"token"}` |
    pub(crate) fn add_routes(&self, app: Routes) -> Routes {
        let me = async |account: Option<Account>| ([(CACHE_CONTROL, "no-store")], Json(account));
        let routes = Routes::new()
            .route("/account", get(me))
            .route("/account/session", [post(sign_in), delete(sign_out)])
            .route("/account/tokens", [post(issue), delete(revoke_all)])
            .route("/accounts", post(add));
        app.merge(routes.with_state(self.clone())).layer(from_fn_with_state(self.clone(), provide))
    }

    fn cookie(&self, token: &str, lifetime: Duration) -> String {
        let (name, seconds) = (&self.0.cookie, lifetime.as_secs());
        format!("{name}={token}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax")
    }
}

async fn provide(State(accounts): State<Accounts>, mut request: Request, next: Next) -> Response {
    let from_page = request.headers().contains_key(REFERER);
    request.extensions_mut().insert(accounts);
    let mut response = next.run(request).await;
    // With `Basic`, the browser would cover the page with a dialog of its own.
    if from_page && let Some(challenge) = response.headers_mut().get_mut(WWW_AUTHENTICATE) {
        *challenge = HeaderValue::from_static("Bearer");
    }
    response
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected `name` and `password`, or `code`")]
enum SignIn {
    Password { name: String, password: String },
    Link { code: String },
}

async fn sign_in(
    State(accounts): State<Accounts>,
    client: crate::ClientInfo,
    headers: HeaderMap,
    JsonBody(proof): JsonBody<SignIn>,
) -> Answer {
    let name = match proof {
        SignIn::Password { name, password } => {
            accounts.by_password(&name, &password, &client).await?.name
        }
        SignIn::Link { code } => accounts.redeem(&code, LINK).await?,
    };
    let token = accounts.issue(&name, Some(SESSION)).await?;
    let mut cookie = accounts.cookie(&token, SESSION);
    if headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:")) {
        cookie.push_str("; Secure");
    }
    Ok(([(SET_COOKIE, cookie)], Json(accounts.by_token(&token).await?)).into_response())
}

async fn sign_out(State(accounts): State<Accounts>, account: Option<Account>) -> Answer {
    if let Some(Account { proof: Proof::Token(hash), .. }) = account {
        accounts.revoke_hash(hash).await?;
    }
    Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, accounts.cookie("", Duration::ZERO))])
        .into_response())
}

async fn issue(State(accounts): State<Accounts>, account: Account) -> Answer {
    new_token(&accounts, &account.name).await
}

async fn revoke_all(State(accounts): State<Accounts>, account: Account) -> Answer {
    accounts.revoke_all(&account.name).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewAccount {
    name: String,
    #[serde(default)]
    role: Role,
    password: Option<String>,
}

async fn add(
    State(accounts): State<Accounts>,
    _: Operator,
    JsonBody(new): JsonBody<NewAccount>,
) -> Answer {
    accounts.add(&new.name, new.role, new.password.as_deref()).await?;
    new_token(&accounts, &new.name).await
}

async fn new_token(accounts: &Accounts, name: &str) -> Answer {
    let token = accounts.issue(name, None).await?;
    Ok((StatusCode::CREATED, Json(json!({ "token": token }))).into_response())
}
