//! The error responses that several routes share.

use axum::response::Response;
use http::StatusCode;
use service::Problem;

pub(crate) const MAX_BODY: usize = 64 * 1024;

pub(crate) fn invalid(field: &str, expected: impl std::fmt::Display) -> Problem {
    let detail = format!("Invalid `{field}`: expected {expected}.");
    Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "notify:invalid-field", detail)
}

pub(crate) fn unknown(what: &str, name: &str) -> Problem {
    let detail = format!("There is no {what} `{name:.64}`.");
    Problem::new(
        StatusCode::NOT_FOUND,
        &format!("notify:unknown-{}", what.replace(' ', "-")),
        detail,
    )
}

pub(crate) fn forbidden(detail: &str) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "notify:forbidden", detail)
}

pub(crate) fn too_many(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::TOO_MANY_REQUESTS, "notify:too-many", detail)
}

/// Checks that a text is short enough, and that PostgreSQL can store it.
pub(crate) fn check_text(field: &str, text: &str, max: usize) -> Result<(), Problem> {
    if text.len() > max || text.contains('\0') {
        return Err(invalid(field, format!("at most {max} bytes, without the character U+0000")));
    }
    Ok(())
}

/// Replaces axum's answer to a body that is too large, because that answer does not name the limit.
pub(crate) async fn name_body_limit(response: Response) -> Result<Response, Problem> {
    if response.status() == StatusCode::PAYLOAD_TOO_LARGE {
        let detail = format!("The body is too large: expected at most {MAX_BODY} bytes.");
        return Err(Problem::new(response.status(), "notify:body-too-large", detail));
    }
    Ok(response)
}
