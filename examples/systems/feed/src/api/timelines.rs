//! The feed, the other lists of posts, and notifications.

use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use axum::{Json, extract::Path};
use common::routes::{Routes, get, post};
use serde_json::json;

use super::{caller::Caller, entities::Answer, paging::Paging};
use crate::app::App;
use crate::error::Result;
use crate::ranking;
use crate::tables::{List, NOTIFICATION_KINDS};

pub(super) fn routes() -> Routes<Arc<App>> {
    // Mastodon has no ranked feed, but its clients can show lists.
    let lists = json!([{ "id": "1", "title": "Top", "replies_policy": "followed" }]);
    Routes::new()
        .route("/api/v1/timelines/home", get(home))
        .route("/api/v1/lists", get(async || Json(lists)))
        .route("/api/v1/timelines/list/1", get(top))
        .route("/api/v1/timelines/public", get(public))
        .route("/api/v1/favourites", get(liked))
        .route("/api/v1/accounts/{id}/statuses", get(of_person))
        .route("/api/v1/notifications", get(notifications))
        .route("/api/v1/notifications/clear", post(clear_notifications))
}

async fn home(caller: Caller, paging: Paging) -> Result<Response> {
    let ids = caller.app.tables.feed(caller.id, paging.window).await?;
    Ok(paging.respond(&ids, caller.statuses(&ids).await?))
}

/// Has only one page: the order changes with each reaction, so a second page would skip and repeat posts.
async fn top(caller: Caller, Paging { window, params, .. }: Paging) -> Result<Response> {
    if params.get("max_id").is_some() {
        return Ok(Json(json!([])).into_response());
    }
    let (order, ids) = match ranking::top(&caller.app, caller.id, window).await {
        Some(ids) => ("ranked", ids),
        None => ("plain", caller.app.tables.feed(caller.id, window).await?),
    };
    Ok(([("feed-order", order)], Json(caller.statuses(&ids).await?)).into_response())
}

async fn public(caller: Caller, paging: Paging) -> Result<Response> {
    posts(&caller, List::Public, 0, &paging).await
}

async fn liked(caller: Caller, paging: Paging) -> Result<Response> {
    posts(&caller, List::Liked, caller.id, &paging).await
}

async fn of_person(caller: Caller, Path(id): Path<i64>, paging: Paging) -> Result<Response> {
    if paging.params.flag("pinned")? {
        return Ok(Json(json!([])).into_response());
    }
    let list = List::Posts {
        replies: !paging.params.flag("exclude_replies")?,
        boosts: !paging.params.flag("exclude_reblogs")?,
        only_media: paging.params.flag("only_media")?,
    };
    posts(&caller, list, id, &paging).await
}

async fn posts(caller: &Caller, list: List, owner: i64, paging: &Paging) -> Result<Response> {
    let ids = caller.app.tables.list(list, owner, paging.window).await?;
    Ok(paging.respond(&ids, caller.statuses(&ids).await?))
}

async fn notifications(caller: Caller, paging: Paging) -> Result<Response> {
    let is_in = |list, kind| paging.params.all(list).any(|given| given == kind);
    let wants_all = paging.params.get("types").is_none();
    let mut kinds = NOTIFICATION_KINDS.to_vec();
    kinds.retain(|&kind| (wants_all || is_in("types", kind)) && !is_in("exclude_types", kind));
    let ids = caller.app.tables.list(List::Notifications(kinds), caller.id, paging.window).await?;
    Ok(paging.respond(&ids, caller.notifications(&ids).await?))
}

async fn clear_notifications(caller: Caller) -> Answer {
    caller.app.tables.clear_notifications(caller.id).await?;
    Ok(Json(json!({})))
}
