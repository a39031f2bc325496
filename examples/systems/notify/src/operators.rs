//! The routes for operators: templates, providers, and dead letters.

use std::sync::Arc;

use axum::Json;
use axum::extract::Path;
use axum::middleware::from_extractor;
use common::accounts::{Operator, is_name};
use common::jobs::DeadJob;
use common::problem::invalid;
use common::routes::{Routes, get, post, put};
use common::{JsonBody, Problem};
use serde_json::{Value, json};

use crate::app::{App, Shared};
use crate::delivery::DIGEST;
use crate::problems::unknown;
use crate::providers::Provider;
use crate::tables;
use crate::templates::{self, Contents};

pub(crate) fn routes() -> Routes<Arc<App>> {
    Routes::new()
        .route("/templates/{type}", [get(show_templates), put(set_templates)])
        .route("/providers", get(providers))
        .route("/providers/{name}/broken", put(set_broken))
        .route("/dead-letters", get(dead_letters))
        .route("/dead-letters/replay", post(replay_all))
        .route("/dead-letters/{id}/replay", post(replay))
        .route_layer(from_extractor::<Operator>())
}

async fn show_templates(app: Shared, kind: Path<String>) -> Result<Json<Contents>, Problem> {
    app.templates(&kind).await.map(Json)
}

async fn set_templates(
    app: Shared,
    Path(kind): Path<String>,
    JsonBody(contents): JsonBody<Contents>,
) -> Result<(), Problem> {
    if !is_name(&kind) || kind == DIGEST {
        return Err(invalid(
            "type",
            "1 to 32 characters out of a-z, 0-9, _, and -, but not digest",
        ));
    }
    templates::fields(&contents)?;
    Ok(tables::templates::replace(&app.store, kind, contents).await?)
}

async fn providers(app: Shared) -> Json<Value> {
    Json(app.providers.all.iter().map(Provider::status).collect())
}

async fn set_broken(
    app: Shared,
    name: Path<String>,
    JsonBody(broken): JsonBody<bool>,
) -> Result<(), Problem> {
    let found = app.providers.named(&name).is_some_and(|provider| provider.set_broken(broken));
    if found { Ok(()) } else { Err(unknown("demo provider", &name)) }
}

async fn dead_letters(app: Shared) -> Result<Json<Vec<DeadJob>>, Problem> {
    Ok(Json(app.jobs.dead().await?))
}

async fn replay(app: Shared, Path(id): Path<String>) -> Result<(), Problem> {
    let found = is_name(&id) && app.jobs.replay(id.clone()).await?;
    if found { Ok(()) } else { Err(unknown("dead letter", &id)) }
}

async fn replay_all(app: Shared) -> Result<Json<Value>, Problem> {
    Ok(Json(json!({ "replayed": app.jobs.replay_all().await? })))
}
