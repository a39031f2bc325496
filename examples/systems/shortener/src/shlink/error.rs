//! Errors in the form that clients of Shlink expect.

use axum::Json;
use axum::body::to_bytes;
use axum::response::{IntoResponse, Response};
use common::Problem;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use serde_json::{Value, json};

/// The start of the types of problems.
const TYPES: &str = "https://shlink.io/api/error/";

pub(super) type Answer<T = Json<Value>> = Result<T, Problem>;

pub(super) fn problem(status: StatusCode, name: &str, detail: &str) -> Problem {
    Problem { kind: format!("{TYPES}{name}"), ..Problem::new(status, name, detail) }
}

/// Creates the problem for an unknown `short-url`, `tag`, or `domain`.
pub(super) fn not_found(kind: &str) -> Problem {
    problem(StatusCode::NOT_FOUND, &format!("{kind}-not-found"), &format!("Unknown {kind}."))
}

/// Gives each error this form, also the errors of axum. Shlink's SDK ends its process if an error is not JSON.
pub(super) async fn as_json(response: Response) -> Response {
    let (status, name) = match response.status().as_u16() {
        ..400 => return response,
        400 | 422 => (StatusCode::BAD_REQUEST, Some("invalid-data")),
        _ => (response.status(), None),
    };
    let title = status.canonical_reason().unwrap_or_default();
    let name = name.map_or_else(|| title.to_lowercase().replace(' ', "-"), String::from);
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap_or_default();
    let text = if body.is_empty() { title.into() } else { String::from_utf8_lossy(&body) };
    let own: Value = serde_json::from_str(&text).unwrap_or_default();
    let kind = own["type"].as_str().and_then(|kind| kind.strip_prefix(TYPES)).unwrap_or(&name);
    let problem = json!({
        "type": format!("{TYPES}{kind}"),
        "title": title,
        "status": status.as_u16(),
        "detail": own["detail"].as_str().unwrap_or(&text),
        // The web interface reads this list without a check.
        "invalidElements": [],
    });
    (status, [(CONTENT_TYPE, "application/problem+json")], problem.to_string()).into_response()
}
