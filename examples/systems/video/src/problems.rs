//! The reasons for refusing a request that `common::problem` does not have.

use common::Problem;
use common::problem::invalid;
use http::StatusCode;

/// Also the answer for a video that belongs to another person.
pub(crate) fn unknown(what: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "video:unknown", format!("There is no such {what}."))
}

pub(crate) fn conflict(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::CONFLICT, "video:conflict", detail)
}

pub(crate) fn too_large(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "video:too-large", detail)
}

/// Returns a text without the blanks around it, if it is one short line. PostgreSQL cannot store the character 0.
pub(crate) fn line<'a>(field: &str, text: &'a str, max: usize) -> Result<&'a str, Problem> {
    let text = text.trim();
    if !(1..=max).contains(&text.chars().count()) || text.contains(char::is_control) {
        return Err(invalid(field, format!("one line of 1 to {max} characters")));
    }
    Ok(text)
}
