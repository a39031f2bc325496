//! The protocols of a node: the Redis protocol for clients, and HTTP for monitoring.

mod commands;
mod connection;
mod input;
mod session;
mod shares;

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::IntoResponse;
use common::Problem;
use common::metrics::OPEN_METRICS;
use common::routes::{Routes, get};
use http::StatusCode;
use http::header::CONTENT_TYPE;

use crate::message::Status;
use crate::node::Node;
pub(crate) use connection::serve;
pub(crate) use shares::Shares;

pub(crate) fn routes(node: &Arc<Node>) -> Routes {
    Routes::new()
        .route("/", get(status))
        .route("/metrics", get(metrics).cost(2))
        .route("/healthz", get(health))
        .with_state(Arc::clone(node))
}

async fn status(node: State<Arc<Node>>) -> Json<Status> {
    Json(node.status())
}

async fn metrics(node: State<Arc<Node>>) -> impl IntoResponse {
    ([(CONTENT_TYPE, OPEN_METRICS)], node.metrics.text(&node.status(), node.peers.strangers()))
}

/// Handles `/healthz`, which fails while the node is recovering or has a disk problem, so that a
/// rolling restart does not proceed to the next node.
async fn health(node: State<Arc<Node>>) -> Result<&'static str, Problem> {
    let Some(problem) = node.problem() else { return Ok("ok") };
    Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "kv:unhealthy", problem).with_retry_after(1))
}
