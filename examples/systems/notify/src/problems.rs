//! The error responses that several routes share.

use axum::response::Response;
use common::Problem;
use common::problem::invalid;
use http::StatusCode;

pub(crate) const MAX_BODY: usize = 64 * 1024;

pub(crate) fn unknown(what: &str, name: &str) -> Problem {
    let detail = format!("There is no {what} `{name:.64}`.");
    Problem::new(
        StatusCode::NOT_FOUND,
        &format!("notify:unknown-{}", what.replace(' ', "-")),
        detail,
    )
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
