//! The routes for operators: templates and providers.

use std::sync::Arc;

use axum::Json;
use axum::extract::Path;
use axum::middleware::from_extractor;
use common::accounts::{Operator, is_name};
use common::problem::invalid;
use common::routes::{Routes, get, put};
use common::{JsonBody, Problem};
use serde_json::Value;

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
