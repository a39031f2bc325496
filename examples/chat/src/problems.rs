//! The reasons for refusing a request or a command.

use std::fmt::Display;

use http::StatusCode;
use service::Problem;
use voussoir::ratelimit::Decision;

pub(crate) fn invalid(field: &str, expected: impl Display) -> Problem {
    let detail = format!("Invalid `{field}`: expected {expected}.");
    Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "chat:invalid-field", detail)
}

pub(crate) fn forbidden(detail: &str) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "chat:forbidden", detail)
}

/// Also the answer for a conversation that does not exist, so that strangers cannot find out who talks.
pub(crate) fn not_a_member() -> Problem {
    forbidden("You are not a member of this conversation.")
}

pub(crate) fn within_limit(decision: Decision, what: &str) -> Result<(), Problem> {
    if decision.is_allowed() {
        return Ok(());
    }
    Err(too_many(what, decision.retry_after().unwrap_or_default().as_secs() + 1))
}

pub(crate) fn too_many(what: &str, seconds: u64) -> Problem {
    let detail = format!("There were too many {what}. Try again in {seconds} s.");
    Problem::new(StatusCode::TOO_MANY_REQUESTS, "chat:too-many", detail)
}

/// Checks that a text is one short line. PostgreSQL cannot store the character 0.
pub(crate) fn check_line(field: &str, text: &str, max: usize) -> Result<(), Problem> {
    if text.is_empty() || text.len() > max || text.contains(char::is_control) {
        return Err(invalid(field, format!("1 to {max} bytes without control characters")));
    }
    Ok(())
}
