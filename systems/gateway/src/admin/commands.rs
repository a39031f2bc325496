//! The handlers for the console's metrics and commands.

use std::sync::Arc;

use axum::Json;
use axum::extract::{self, Path};
use axum::response::IntoResponse;
use clap::ValueEnum;
use common::Problem;
use common::metrics::OPEN_METRICS;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::demo::Traffic;
use crate::proxy::state::State;
use crate::telemetry::log_entry::LogEntry;
use crate::telemetry::metrics::{PROMETHEUS_TEXT, to_prometheus_text};
use crate::telemetry::upstream_status::UpstreamStatus;

pub(crate) async fn metrics(
    state: extract::State<Arc<State>>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Problem> {
    let connections = state.shutdown.connections.len();
    let text = state.metrics.text(state.snapshot.load().clients(), connections, &state.statuses());
    let text = text.map_err(Problem::unavailable)?;

    let accepted = headers.get(ACCEPT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    Ok(if accepted.contains("application/openmetrics-text") {
        ([(CONTENT_TYPE, OPEN_METRICS)], text)
    } else {
        ([(CONTENT_TYPE, PROMETHEUS_TEXT)], to_prometheus_text(&text))
    })
}

pub(crate) async fn upstreams(state: extract::State<Arc<State>>) -> Json<Vec<UpstreamStatus>> {
    Json(state.statuses())
}

/// Returns the recent requests with this id.
pub(crate) async fn requests(
    state: extract::State<Arc<State>>,
    Path(id): Path<String>,
) -> Result<Json<Vec<LogEntry>>, Problem> {
    let found = Some(state.recent.find(&id)).filter(|found| !found.is_empty());
    found
        .map(Json)
        .ok_or_else(|| unknown("request", &id, "the id of a recent request that has ended"))
}

/// Runs a command, such as `drain`, for one upstream. `kill` and `revive` work only on the demo's
/// servers.
pub(crate) async fn run(
    state: extract::State<Arc<State>>,
    Path((id, command)): Path<(String, String)>,
) -> Result<Json<Value>, Problem> {
    if state.cluster_with(&id).is_none() {
        let known: Vec<_> = state.statuses().into_iter().map(|status| status.id).collect();
        return Err(unknown("upstream", &id, &known.join(", ")));
    }

    let server = state.demo.as_ref().and_then(|demo| demo.server(&id));
    match (command.as_str(), server) {
        ("drain", _) => state.set_draining(&id, true),
        ("undrain", _) => state.set_draining(&id, false),
        ("kill", Some(server)) => server.kill().await,
        ("revive", Some(server)) => server.revive().await.map_err(Problem::unavailable)?,
        (_, None) => return Err(unknown("command", &command, "drain or undrain")),
        _ => return Err(unknown("command", &command, "drain, undrain, kill, or revive")),
    }

    tracing::info!(upstream = id, command, "command from the console");
    Ok(Json(json!({ "upstream": id, "done": command })))
}

/// Reads the configuration file again.
pub(crate) async fn reload(state: extract::State<Arc<State>>) -> Result<Json<Value>, Problem> {
    static TURN: Semaphore = Semaphore::const_new(1);

    // During a restart, an open connection can still reach the old process, where a reload would
    // seem to succeed without affecting the new process.
    if state.shutdown.connections.is_closed() {
        return Err(refuse(StatusCode::SERVICE_UNAVAILABLE, "this process is stopping"));
    }

    // A reload reads files and can take long, so it must not occupy the threads that serve clients.
    let turn = TURN.acquire().await;
    let reloaded = spawn_blocking(move || {
        let _turn = turn;
        state.reload()
    });
    let reloaded = reloaded.await.map_err(Problem::unavailable)?;

    let ignored = reloaded.map_err(|error| refuse(StatusCode::CONFLICT, error.to_string()))?;
    Ok(Json(json!({ "done": "reload", "needs_restart": ignored })))
}

/// Sets how much traffic the demo's clients send.
pub(crate) async fn set_traffic(
    state: extract::State<Arc<State>>,
    Path(level): Path<String>,
) -> Result<Json<Value>, Problem> {
    let Some(demo) = &state.demo else {
        return Err(refuse(StatusCode::NOT_FOUND, "only the demo has its own traffic"));
    };

    let traffic = Traffic::from_str(&level, false);
    let traffic = traffic.map_err(|_| unknown("traffic", &level, "off, calm, or busy"))?;
    demo.traffic.send_replace(traffic);
    Ok(Json(json!({ "traffic": traffic })))
}

fn unknown(kind: &str, name: &str, expected: &str) -> Problem {
    refuse(StatusCode::NOT_FOUND, format!("unknown {kind} `{name}`: expected {expected}"))
}

/// Creates the response to a request that the console rejects.
pub(crate) fn refuse(status: StatusCode, detail: impl Into<String>) -> Problem {
    Problem::new(status, "gateway:console", detail)
}
