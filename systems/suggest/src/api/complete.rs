//! The suggestions for a keystroke.

use std::ops::Range;
use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::response::IntoResponse;
use common::Problem;
use http::header::CONTENT_TYPE;
use serde::Deserialize;
use serde_json::{Value, json};
use voussoir::trie::{DecayedWeight, Hit};

use crate::app::App;

/// The maximum number of a user's earlier searches that affect the ranking.
const MAX_RECENT: usize = 20;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Typed {
    /// The content of the search box.
    q: String,
    /// Earlier searches of this user.
    recent: Vec<String>,
}

/// Returns suggestions to the search box script. The request is a `POST` with the user's earlier
/// searches in the body, so that proxies do not log those searches.
pub(super) async fn for_widget(app: State<Arc<App>>, body: Bytes) -> Result<Json<Value>, Problem> {
    let Typed { q, mut recent } = super::parse(&body)?;
    recent.truncate(MAX_RECENT);

    Ok(Json(json!({ "suggestions": app.suggestions.complete(&q, &recent, with_spans) })))
}

/// Returns suggestions to browsers and other clients, in the format of the OpenSearch suggestions
/// extension.
pub(super) async fn for_opensearch(
    app: State<Arc<App>>,
    Query(Typed { q, .. }): Query<Typed>,
) -> impl IntoResponse {
    let suggestions = app.suggestions.complete(&q, &[], |hit| hit.display());
    ([(CONTENT_TYPE, "application/x-suggestions+json")], Json((q, suggestions)))
}

/// Returns the JSON for a suggestion. The spans of the matching parts are in UTF-16 code units, as
/// JavaScript expects.
fn with_spans(hit: Hit<'_, DecayedWeight>) -> Value {
    let text = hit.display();
    let units = |at: usize| text[..at].encode_utf16().count();
    let spans = hit.spans().into_iter().map(|Range { start, end }| [units(start), units(end)]);
    json!({ "text": text, "spans": spans.collect::<Vec<_>>() })
}
