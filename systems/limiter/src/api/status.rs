//! `GET /rules`, which shows the rules with their counts, the error from the last reload, and the
//! state of Redis.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Json;
use axum::extract::{ConnectInfo, State};
use common::Problem;
use http::StatusCode;
use serde_json::{Map, Value, json};
use voussoir::redis::WhenDown;

use super::untrusted;
use crate::app::App;
use crate::backend::Backend;

pub(super) async fn show(
    app: State<Arc<App>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
) -> Result<Json<Value>, Problem> {
    app.authorize(peer.ip()).map_err(|detail| untrusted(StatusCode::FORBIDDEN, detail))?;

    let rules = &app.rule_file.rules;
    let stats = rules.stats().into_iter();
    let counts: Map<_, _> =
        stats.map(|rule| (rule.name, json!([rule.allowed, rule.denied]))).collect();

    Ok(Json(json!({
        "rules": rules.rule_set().rules(),
        "counts": counts,
        "error": app.rule_file.error(),
        "redis": describe(&app.backend),
    })))
}

fn describe(backend: &Backend) -> Option<Value> {
    let Backend::Redis { redis, when_down, .. } = backend else { return None };
    let when_down = match when_down {
        WhenDown::Allow => "allow".to_owned(),
        WhenDown::Local { nodes } => format!("local:{nodes}"),
        _ => "deny".to_owned(),
    };

    let stats = redis.stats();
    Some(json!({
        "available": stats.is_available,
        "when_down": when_down,
        "fallback_decisions": stats.fallback_decisions,
    }))
}
