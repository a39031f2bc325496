//! Finds, lists, and follows people. Mastodon calls them accounts.

use std::sync::Arc;

use axum::{Json, extract::Path, response::Response};
use common::routes::{Routes, get, post};
use serde_json::{Value, json};

use super::{caller::Caller, entities::Answer, paging::Paging, params::Params};
use crate::app::App;
use crate::error::{FeedError, Result};
use crate::tables::{List, Reaction, people};

pub(super) fn routes() -> Routes<Arc<App>> {
    let list = |list: List| get(|caller, owner, paging| page(caller, list, owner, paging));
    Routes::new()
        .route("/api/v1/accounts/verify_credentials", get(own))
        .route("/api/v1/accounts/lookup", get(look_up))
        .route("/api/v1/accounts/search", get(search))
        .route("/api/v2/search", get(search_all))
        .route("/api/v1/accounts/relationships", get(show_relationships))
        .route("/api/v1/accounts/{id}", get(show))
        .route("/api/v1/accounts/{id}/follow", post(follow))
        .route("/api/v1/accounts/{id}/unfollow", post(unfollow))
        .route("/api/v1/accounts/{id}/followers", list(List::Followers))
        .route("/api/v1/accounts/{id}/following", list(List::Following))
        .route("/api/v1/statuses/{id}/favourited_by", list(List::Reacted(Reaction::Like)))
        .route("/api/v1/statuses/{id}/reblogged_by", list(List::Reacted(Reaction::Boost)))
}

async fn own(caller: Caller) -> Answer {
    let mut account = caller.account(caller.id).await?;
    account["source"] =
        json!({ "privacy": "public", "sensitive": false, "note": "", "fields": [] });
    Ok(account)
}

async fn show(caller: Caller, Path(id): Path<i64>) -> Answer {
    caller.account(id).await
}

async fn look_up(caller: Caller, params: Params) -> Answer {
    let id = caller.app.person_named(&local_name(&caller, params.text("acct", 500)?)).await?;
    caller.account(id.ok_or(FeedError::NotFound("person"))?).await
}

async fn search(caller: Caller, paging: Paging) -> Answer {
    let name = local_name(&caller, paging.params.text("q", 500)?);
    // Adds the person of an account that has not been used yet.
    caller.app.person_named(&name).await?;
    let ids = caller.app.tables.search(&name, paging.window.limit.into()).await?;
    Ok(Json(caller.accounts(&ids).await?.into()))
}

async fn search_all(caller: Caller, paging: Paging) -> Answer {
    let Json(accounts) = search(caller, paging).await?;
    Ok(Json(json!({ "accounts": accounts, "statuses": [], "hashtags": [] })))
}

/// Turns `@Ada@this.server` into `ada`.
fn local_name(caller: &Caller, text: &str) -> String {
    let text = text.trim().trim_start_matches('@').to_ascii_lowercase();
    match text.split_once('@') {
        Some((name, host)) if caller.origin.ends_with(&format!("//{host}")) => name.to_owned(),
        _ => text,
    }
}

async fn page(
    caller: Caller,
    list: List,
    Path(owner): Path<i64>,
    paging: Paging,
) -> Result<Response> {
    let ids = caller.app.tables.list(list, owner, paging.window).await?;
    Ok(paging.respond(&ids, caller.accounts(&ids).await?))
}

async fn follow(caller: Caller, Path(other): Path<i64>) -> Answer {
    if other == caller.id {
        return Err(FeedError::Forbidden("You cannot follow yourself."));
    }
    let id = caller.app.ids.next().await?;
    caller.app.write(move |write| Box::pin(people::follow(write, id, caller.id, other))).await?;
    Ok(Json(relationships(&caller, &[other]).await?[0].take()))
}

async fn unfollow(caller: Caller, Path(other): Path<i64>) -> Answer {
    caller.app.write(move |write| Box::pin(people::unfollow(write, caller.id, other))).await?;
    Ok(Json(relationships(&caller, &[other]).await?[0].take()))
}

async fn show_relationships(caller: Caller, params: Params) -> Answer {
    relationships(&caller, &params.ids("id", 100)?).await.map(Json)
}

async fn relationships(caller: &Caller, others: &[i64]) -> Result<Value> {
    let following = caller.app.tables.followed_among(caller.id, others).await?;
    let followers = caller.app.tables.followers_among(caller.id, others).await?;
    let relationship = |id: &i64| {
        json!({
            "id": id.to_string(), "following": following.contains(id), "followed_by": followers.contains(id),
            "showing_reblogs": following.contains(id), "notifying": false, "requested": false,
            "blocking": false, "blocked_by": false, "domain_blocking": false,
            "muting": false, "muting_notifications": false, "endorsed": false, "note": "",
        })
    };
    Ok(others.iter().map(relationship).collect())
}
