//! Lets apps log in with a password, or with a code that a person gets in the browser (RFC 6749 and 7636).

use std::sync::Arc;

use axum::Json;
use axum::response::IntoResponse;
use common::ClientInfo;
use common::Page;
use common::accounts::{Account, AccountError, SIGN_IN, random_token};
use common::routes::{Routes, get, post};
use http::header::CACHE_CONTROL;
use serde_json::json;

use super::caller::{READ, WRITE};
use super::oauth_client::{OAuthClient, hash};
use super::{entities::Answer, params::Params};
use crate::app::{App, Shared};
use crate::error::{FeedError, Result};

/// The `redirect_uri` of apps into which people paste the code.
const NO_REDIRECT: &str = "urn:ietf:wg:oauth:2.0:oob";

pub(super) fn routes() -> Routes<Arc<App>> {
    let (body, script) =
        (include_str!("../page/authorize.html"), include_str!("../page/authorize.js"));
    let page = Page::new("Feed", include_str!("../page/feed.css"), body, script).with_head(SIGN_IN);
    Routes::new()
        .route("/api/v1/apps", post(register))
        .route("/oauth/authorize", [get(async || page), post(authorize)])
        .route("/oauth/question", get(question))
        .route("/oauth/token", post(token).cost(10))
        .route("/oauth/revoke", post(revoke))
}

async fn register(params: Params) -> Answer {
    let secret = random_token();
    let client = OAuthClient::register(&params, &secret)?;
    Ok(Json(json!({
        "id": hash(&secret), "name": client.name, "redirect_uri": client.redirect_uris.join("\n"),
        "client_id": client.id(), "client_secret": secret,
    })))
}

/// Tells the page what `authorize` would allow with the same parameters.
async fn question(params: Params) -> Answer {
    let client = OAuthClient::named(&params)?;
    let target = Some(client.redirect(&params)?.to_string()).filter(|url| url != NO_REDIRECT);
    Ok(Json(json!({ "app": client.name, "access": access(&params), "target": target })))
}

async fn authorize(app: Shared, account: Account, params: Params) -> Answer {
    let (client, access) = (OAuthClient::named(&params)?, access(&params));
    let challenge = params.get("code_challenge");
    if params.get("response_type") != Some("code") {
        return Err(FeedError::OAuth("unsupported_response_type", "`response_type` must be code."));
    }
    if challenge.is_some() && params.get("code_challenge_method") != Some("S256") {
        return Err(FeedError::OAuth("invalid_request", "`code_challenge_method` must be S256."));
    }
    let purpose = purpose(&client, &params, access, challenge)?;
    let code = format!("{access}.{}", app.accounts.issue_code(&account, &purpose).await?);
    let mut url = client.redirect(&params)?;
    if url.as_str() == NO_REDIRECT {
        return Ok(Json(json!({ "code": code })));
    }
    let state = params.get("state").map(|state| ("state", state));
    url.query_pairs_mut().append_pair("code", &code).extend_pairs(state);
    Ok(Json(json!({ "redirect": url.as_str() })))
}

async fn token(app: Shared, network: ClientInfo, params: Params) -> Result<impl IntoResponse> {
    let client = OAuthClient::verified(&params)?;
    let get = |name| params.get(name).unwrap_or_default();
    let (access, account) = match get("grant_type") {
        "password" => {
            // Clients ask for a mail address.
            let name = get("username").split('@').next().unwrap_or_default();
            let account = app.accounts.by_password(name, get("password"), &network).await;
            (access(&params), account)
        }
        "authorization_code" => {
            let (access, code) = get("code").split_once('.').unwrap_or_default();
            let challenge = params.get("code_verifier").map(hash);
            let purpose = purpose(&client, &params, access, challenge.as_deref())?;
            (access, app.accounts.redeem(code, &purpose).await)
        }
        _ => {
            let expected = "`grant_type` must be password or authorization_code.";
            return Err(FeedError::OAuth("unsupported_grant_type", expected));
        }
    };
    if account == Err(AccountError::Unauthorized) {
        return Err(FeedError::OAuth(
            "invalid_grant",
            "The name, the password, or the code is wrong.",
        ));
    }
    let secret = app.accounts.issue_to_app(&account?, access).await?;
    let token = json!({
        "access_token": format!("{access}.{secret}"), "token_type": "Bearer",
        // Clients give up if a scope that they ask for by default is missing.
        "scope": if access == WRITE { "read write follow push" } else { "read" },
        "created_at": common::time::now() / 1000,
    });
    Ok(([(CACHE_CONTROL, "no-store")], Json(token)))
}

async fn revoke(app: Shared, params: Params) -> Answer {
    if let Some((_, secret)) = params.get("token").and_then(|token| token.split_once('.')) {
        app.accounts.revoke(secret).await?;
    }
    Ok(Json(json!({})))
}

/// Reduces Mastodon's many scopes to two kinds of access.
fn access(params: &Params) -> &'static str {
    let mut scopes = params.all("scope").flat_map(str::split_whitespace);
    if scopes.any(|scope| scope.starts_with("write") || scope == "follow") { WRITE } else { READ }
}

/// Returns everything that must be the same when a code is issued and when it is used.
fn purpose(
    client: &OAuthClient,
    params: &Params,
    access: &str,
    challenge: Option<&str>,
) -> Result<String> {
    Ok(json!([client.id(), client.redirect(params)?.as_str(), access, challenge]).to_string())
}
