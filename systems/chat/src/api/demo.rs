//! The routes that only the demo page needs. That page shows two simulated phones. `--no-demo`
//! removes these routes.

use std::time::Duration;

use axum::Json;
use common::accounts::Operator;
use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Shared;
use crate::error::Result;

/// Returns a token with which the demo's second phone acts as Bob. That phone cannot use the
/// session cookie, which already belongs to the operator.
pub(super) async fn bob(app: Shared, operator: Operator) -> Result<Json<Value>> {
    let token = app.accounts.impersonate(&operator, "bob", Duration::from_hours(24)).await?;
    Ok(Json(json!({ "token": token })))
}

/// Drops all sockets of this node without a close frame, and rejects new ones for three seconds.
pub(super) async fn cut(app: Shared, _: Operator) -> StatusCode {
    app.cut_until.send_replace(Instant::now() + Duration::from_secs(3));
    StatusCode::NO_CONTENT
}
