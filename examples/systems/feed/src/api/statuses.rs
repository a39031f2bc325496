//! Reads, likes, and deletes a post. Mastodon calls a post a status, and a boost a reblog.

use std::sync::Arc;

use axum::{Json, extract::Path};
use common::routes::{Routes, delete, get, post};
use serde_json::json;

use super::{caller::Caller, entities::Answer};
use crate::app::App;
use crate::tables::{publish, reactions};

pub(super) fn routes() -> Routes<Arc<App>> {
    Routes::new()
        .route("/api/v1/statuses/{id}", [get(show), delete(remove)])
        .route("/api/v1/statuses/{id}/context", get(thread))
        .route("/api/v1/statuses/{id}/favourite", post(like))
        .route("/api/v1/statuses/{id}/unfavourite", post(unlike))
        .route("/api/v1/statuses/{id}/unreblog", post(unboost))
}

async fn show(caller: Caller, Path(id): Path<i64>) -> Answer {
    caller.status(id).await
}

async fn thread(caller: Caller, Path(id): Path<i64>) -> Answer {
    let id = caller.app.original(id).await?.id;
    let ancestors = caller.statuses(&caller.app.tables.ancestors(id).await?).await?;
    let descendants = caller.statuses(&caller.app.tables.descendants(id).await?).await?;
    Ok(Json(json!({ "ancestors": ancestors, "descendants": descendants })))
}

async fn remove(caller: Caller, Path(id): Path<i64>) -> Answer {
    let mut status = caller.status(id).await?;
    // Clients offer the plain text for a new draft.
    status["text"] = json!(caller.app.original(id).await?.content.text);
    caller.app.write(move |write| Box::pin(publish::delete(write, caller.id, id))).await?;
    Ok(status)
}

async fn like(caller: Caller, Path(id): Path<i64>) -> Answer {
    let (post, id) = (caller.app.original(id).await?.id, caller.app.ids.next().await?);
    caller.app.write(move |write| Box::pin(reactions::like(write, id, caller.id, post))).await?;
    caller.status(post).await
}

async fn unlike(caller: Caller, Path(id): Path<i64>) -> Answer {
    let post = caller.app.original(id).await?.id;
    caller.app.write(move |write| Box::pin(reactions::unlike(write, caller.id, post))).await?;
    caller.status(post).await
}

async fn unboost(caller: Caller, Path(id): Path<i64>) -> Answer {
    let post = caller.app.original(id).await?.id;
    if let Some(boost) = caller.app.tables.boost_by(caller.id, post).await? {
        caller.app.write(move |write| Box::pin(publish::delete(write, caller.id, boost))).await?;
    }
    caller.status(post).await
}
