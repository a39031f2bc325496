//! The page, and the routes with which operators watch and change the fan-out.

use std::sync::Arc;

use axum::Json;
use axum::extract::Path;
use common::accounts::{Operator, SIGN_IN};
use common::routes::{Routes, get, patch};
use common::{JsonBody, Page};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::{App, Fault, Shared};
use crate::error::{FeedError, Result};

pub(crate) fn routes() -> Routes<Arc<App>> {
    let script = concat!(include_str!("page/feed.js"), include_str!("page/console.js"));
    let page =
        Page::new("Feed", include_str!("page/feed.css"), include_str!("page/feed.html"), script);
    let page = page.with_head(SIGN_IN);
    Routes::new()
        .route("/", get(async || page))
        .route("/settings", [get(settings), patch(change)])
        .route("/reach/{post}", get(reach))
}

async fn settings(app: Shared, _: Operator) -> Result<Json<Value>> {
    let (pull_from, audiences) = (app.tables.pull_from().await?, app.tables.audiences().await?);
    Ok(Json(
        json!({ "pull_from": pull_from, "ranking": *app.ranking_fault.lock(), "audiences": audiences }),
    ))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    pull_from: Option<u32>,
    ranking: Option<Fault>,
}

async fn change(
    app: Shared,
    _: Operator,
    JsonBody(new): JsonBody<Settings>,
) -> Result<Json<Value>> {
    if let Some(followers) = new.pull_from {
        app.tables.set_pull_from(followers).await?;
    }
    if let Some(fault) = new.ranking {
        *app.ranking_fault.lock() = fault;
    }
    Ok(Json(json!({})))
}

async fn reach(app: Shared, _: Operator, Path(post): Path<i64>) -> Result<Json<Value>> {
    let (delivery, followers, timelines) =
        app.tables.reach(post).await?.ok_or(FeedError::NotFound("post"))?;
    Ok(Json(json!({ "delivery": delivery, "followers": followers, "timelines": timelines })))
}
