//! The routes for the feed's web page, and those with which operators watch and change the fan-out.

use std::sync::Arc;

use axum::Json;
use common::JsonBody;
use common::accounts::Operator;
use common::routes::{Routes, get, patch};
use serde::Deserialize;
use serde_json::json;

use super::params::Segment;
use super::{Answer, PAGE, Shared, pages};
use crate::app::App;
use crate::db;
use crate::db::timelines::Reach;
use crate::error::{FeedError, Result};
use crate::post::PostId;
use crate::ranking::Fault;

/// The number of rate limit tokens that a request consumes if it scans all users.
const FULL_SCAN: u32 = 100;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    pull_from: Option<u32>,
    ranking: Option<Fault>,
}

pub(super) fn routes() -> Routes<Arc<App>> {
    let page = pages::feed();

    Routes::new()
        .route("/", get(async || page))
        .route("/settings", [get(settings).cost(FULL_SCAN), patch(change).cost(PAGE)])
        .route("/reach/{post}", get(reach).cost(PAGE))
}

async fn settings(app: Shared, _: Operator) -> Answer {
    let pull_from = db::settings::pull_from(&app.db).await?;
    let audiences = db::users::audiences(&app.db).await?;
    let ranking = *app.ranking.fault.lock();
    Ok(Json(json!({ "pull_from": pull_from, "ranking": ranking, "audiences": audiences })))
}

async fn change(app: Shared, _: Operator, JsonBody(new): JsonBody<Settings>) -> Answer {
    if let Some(followers) = new.pull_from {
        db::settings::set_pull_from(&app.db, followers).await?;
    }
    if let Some(fault) = new.ranking {
        *app.ranking.fault.lock() = fault;
    }
    Ok(Json(json!({})))
}

async fn reach(app: Shared, _: Operator, Segment(post): Segment<PostId>) -> Result<Json<Reach>> {
    db::timelines::reach(&app.db, post).await?.map(Json).ok_or(FeedError::NotFound("post"))
}
