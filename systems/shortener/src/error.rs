//! Errors are problem details (RFC 9457), to which the errors of the database convert.

use common::Problem;
use common::db::DbError;
use http::StatusCode;

pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

/// Rejects the input of a client.
pub(crate) fn invalid(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, "shortener:invalid-link", detail)
}

/// The error of a write. The operator `?` is for the steps before the commit.
pub(crate) enum WriteError {
    NotStored(Problem),
    /// Perhaps only the reply to the commit was lost.
    MaybeStored(Problem),
}

impl WriteError {
    pub(crate) fn of_commit(error: DbError) -> Self {
        match error {
            DbError::Busy(_) | DbError::DiskFull => Self::NotStored(error.into()),
            _ => Self::MaybeStored(error.into()),
        }
    }
}

impl From<Problem> for WriteError {
    fn from(problem: Problem) -> Self {
        Self::NotStored(problem)
    }
}

impl From<DbError> for WriteError {
    fn from(error: DbError) -> Self {
        Self::NotStored(error.into())
    }
}

impl From<WriteError> for Problem {
    fn from(error: WriteError) -> Self {
        let (WriteError::NotStored(problem) | WriteError::MaybeStored(problem)) = error;
        problem
    }
}
