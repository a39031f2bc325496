//! The service's errors, which are sent as problem details (RFC 9457). Database errors convert into
//! the same type.

use common::Problem;
use common::db::DbError;
use http::StatusCode;

pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

/// Returns a 400 error for invalid input.
pub(crate) fn invalid(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, "shortener:invalid-link", detail)
}

/// The error of a write, which says whether the write may have happened. `?` converts errors to
/// `NotStored`, so use it only before the commit.
pub(crate) enum WriteError {
    NotStored(Problem),
    /// The commit reported an error, but it may have succeeded and only lost its reply.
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
