//! Errors are problem details (RFC 9457), to which the errors of the database convert.

use common::Problem;
use http::StatusCode;

pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

/// Rejects the input of a client.
pub(crate) fn invalid(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, "shortener:invalid-link", detail)
}
