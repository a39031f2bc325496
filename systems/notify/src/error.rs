//! Helpers for errors, which are problem details (RFC 9457). Database errors convert to them, too.

use common::Problem;
use common::problem::invalid;
use http::StatusCode;

pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

/// Returns a 404 error. `what` is a noun, such as `type`.
pub(crate) fn unknown(what: &str, name: &str) -> Problem {
    let kind = format!("notify:unknown-{}", what.replace(' ', "-"));
    Problem::new(StatusCode::NOT_FOUND, &kind, format!("There is no {what} `{name:.64}`."))
}

/// Checks that a string is short enough, and that PostgreSQL can store it.
pub(crate) fn check_text(field: &str, text: &str, max_bytes: usize) -> Result<()> {
    if text.len() > max_bytes || text.contains('\0') {
        let expected = format!("at most {max_bytes} bytes, without the character U+0000");
        return Err(invalid(field, expected));
    }
    Ok(())
}
