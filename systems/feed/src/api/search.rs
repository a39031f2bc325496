//! Finds users and hashtags.

use std::sync::Arc;

use axum::Json;
use common::accounts::{AccountError, is_name};
use common::routes::{Routes, get};
use serde_json::{Value, json};

use super::access::{Access, Viewer};
use super::params::Params;
use super::{Answer, PAGE, entities, paging};
use crate::app::App;
use crate::db::users::Range;
use crate::error::{FeedError, Result};
use crate::{db, text};

const MAX_QUERY: usize = 500;

pub(super) fn routes(access: &Access) -> Routes<Arc<App>> {
    let read = |route| access.read("read:accounts", route);

    Routes::new()
        .route("/api/v1/accounts/lookup", read(get(look_up)))
        .route("/api/v1/accounts/search", read(get(search_users)).cost(PAGE))
        .route("/api/v1/directory", read(get(directory)).cost(PAGE))
        .route("/api/v2/search", access.read("read:search", get(search_all)).cost(PAGE))
}

async fn look_up(viewer: Viewer, params: Params) -> Answer {
    let name = local_name(&viewer, params.text("acct", MAX_QUERY)?);
    let id = viewer.app.user_named(&name).await?;
    viewer.account(id.ok_or(FeedError::NotFound("user"))?).await
}

async fn search_users(viewer: Viewer, params: Params) -> Answer {
    let range = paging::range(&params, 40)?;
    Ok(Json(users(&viewer, &params, range).await?.into()))
}

async fn search_all(viewer: Viewer, params: Params) -> Answer {
    let range = paging::range(&params, 20)?;
    let (wants_users, wants_hashtags) = match params.get("type") {
        None => (true, true),
        Some("accounts") => (true, false),
        Some("hashtags") => (false, true),
        Some("statuses") => (false, false),
        Some(_) => return Err(FeedError::invalid("type", "accounts, hashtags, or statuses")),
    };

    let mut found = json!({ "accounts": [], "hashtags": [], "statuses": [] });
    if wants_users {
        found["accounts"] = users(&viewer, &params, range).await?.into();
    }
    if wants_hashtags && range.offset == 0 {
        let tags =
            text::hashtags(params.text("q", MAX_QUERY)?).into_iter().take(range.limit.into());
        found["hashtags"] = tags.map(|name| entities::hashtag(&viewer.origin, &name)).collect();
    }

    Ok(Json(found))
}

async fn users(viewer: &Viewer, params: &Params, range: Range) -> Result<Vec<Value>> {
    let app = &viewer.app;
    let prefix = local_name(viewer, params.text("q", MAX_QUERY)?);
    if !is_name(&prefix) {
        return Ok(Vec::new());
    }

    // An account only gets its `users` row when its name is first used. Create that row now if it
    // is missing, so that a search for the exact name finds the account.
    app.user_named(&prefix).await?;

    let ids = if params.flag("following") {
        let me = viewer.user.ok_or(AccountError::Unauthorized)?;
        db::users::search_followed(&app.db, me, &prefix, range).await?
    } else {
        db::users::search(&app.db, &prefix, range).await?
    };
    viewer.accounts(&ids).await
}

async fn directory(viewer: Viewer, params: Params) -> Answer {
    let range = paging::range(&params, 40)?;
    let ids = match params.get("order") {
        None | Some("active") => db::users::active(&viewer.app.db, range).await?,
        Some("new") => db::users::newest(&viewer.app.db, range).await?,
        Some(_) => return Err(FeedError::invalid("order", "active or new")),
    };
    Ok(Json(viewer.accounts(&ids).await?.into()))
}

/// Turns `@Ada@this.server` into `ada`.
fn local_name(viewer: &Viewer, text: &str) -> String {
    let text = text.trim().trim_start_matches('@').to_ascii_lowercase();
    match text.split_once('@') {
        Some((name, host)) if viewer.origin.ends_with(&format!("//{host}")) => name.to_owned(),
        _ => text,
    }
}
