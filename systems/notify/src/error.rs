//! Helpers that create errors in the form of problem details (RFC 9457). Database errors are also
//! converted to problem details.

use common::Problem;
use common::problem::invalid;
use http::StatusCode;

pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

/// Returns a 404 error with a message such as "There is no type `x`". `what` is the kind of thing
/// that is missing, and `name` is its name.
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
