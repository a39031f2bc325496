//! Errors in the format that Shlink's clients expect.

use axum::Json;
use axum::body::to_bytes;
use axum::response::{IntoResponse, Response};
use common::Problem;
use http::StatusCode;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use serde_json::{Value, json};

use crate::error::Result;

/// The prefix of the problem types.
const TYPES: &str = "https://shlink.io/api/error/";

pub(super) type Answer = Result<Json<Value>>;

pub(super) fn problem(status: StatusCode, name: &str, detail: &str) -> Problem {
    Problem { kind: format!("{TYPES}{name}"), ..Problem::new(status, "", detail) }
}

/// Creates a "not found" problem. `kind` is `short-url`, `tag`, or `domain`.
pub(super) fn not_found(kind: &str) -> Problem {
    problem(StatusCode::NOT_FOUND, &format!("{kind}-not-found"), &format!("Unknown {kind}."))
}

/// Converts every error response, including axum's own, to Shlink's JSON format. Shlink's SDK
/// crashes its process if an error is not JSON.
pub(super) async fn as_json(response: Response) -> Response {
    if response.status().as_u16() < 400 {
        return response;
    }

    let (mut head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();

    let is_invalid = matches!(head.status.as_u16(), 400 | 422);
    let status = if is_invalid { StatusCode::BAD_REQUEST } else { head.status };
    let title = status.canonical_reason().unwrap_or_default();
    let name = if is_invalid { "invalid data" } else { title }.to_lowercase().replace(' ', "-");

    // The original body is either problem details in JSON, plain text, or empty. Take the type and
    // the detail from it where possible.
    let text = if body.is_empty() { title.into() } else { String::from_utf8_lossy(&body) };
    let original: Value = serde_json::from_str(&text).unwrap_or_default();
    let kind = original["type"].as_str().and_then(|kind| kind.strip_prefix(TYPES));
    let problem = json!({
        "type": format!("{TYPES}{}", kind.unwrap_or(&name)),
        "title": title,
        "status": status.as_u16(),
        "detail": original["detail"].as_str().unwrap_or(&text),
        // Always include this list, because Shlink's web interface reads it without checking that
        // it exists.
        "invalidElements": [],
    });

    // Remove the old body's length, but keep the other headers, such as `Retry-After`.
    head.headers.remove(CONTENT_LENGTH);
    let content_type = [(CONTENT_TYPE, "application/problem+json")];
    (status, head.headers, content_type, problem.to_string()).into_response()
}
