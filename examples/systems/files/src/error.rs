//! The reasons why a request fails, and their responses.

use std::fmt::Display;

use axum::response::{IntoResponse, Response};
use common::objects::ObjectError;
use common::store::StoreError;
use common::{Problem, problem};
use http::StatusCode;
use http::header::RETRY_AFTER;
use voussoir::breaker::BulkheadError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{}", .0.detail)]
    Invalid(Problem),
    #[error("`{field}` is too large: expected at most {limit} {unit}.")]
    TooLarge { field: &'static str, limit: usize, unit: &'static str },
    #[error("{0}")]
    Forbidden(&'static str),
    #[error("This file, folder, version, or link does not exist.")]
    NotFound,
    #[error("This method does not work here.")]
    NotAllowed,
    #[error("`{0}` is not a folder.")]
    NotAFolder(String),
    #[error("`{0}` is a folder.")]
    IsAFolder(String),
    #[error("Another device has changed this path meanwhile.")]
    Changed,
    #[error("A WebDAV client has locked this path.")]
    Locked,
    #[error("Chunks of this file are missing. Send them again.")]
    MissingChunks,
    #[error("The changes after this cursor are not known. List the files again.")]
    StaleCursor,
    #[error(
        "This exceeds the quota of {0} bytes. Purge old versions, or wait until unfinished uploads expire."
    )]
    Quota(i64),
    #[error("There were too many {what}.")]
    TooMany { what: &'static str, seconds: u64 },
    #[error("A chunk of this file is damaged. Upload the file again to repair it.")]
    Damaged,
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    pub(crate) fn invalid(field: &'static str, expected: impl Display) -> Self {
        Self::Invalid(problem::invalid(field, expected))
    }

    /// HTTP and WebDAV prescribe 400 for an invalid header or body.
    pub(crate) fn for_webdav(self) -> Self {
        match self {
            Self::Invalid(problem) => {
                Self::Invalid(Problem { status: StatusCode::BAD_REQUEST, ..problem })
            }
            other => other,
        }
    }

    pub(crate) fn unavailable(error: impl Display) -> Self {
        Self::Unavailable(format!("{error}"))
    }
}

impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Self {
        StoreError::from(error).into()
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        Self::unavailable(error)
    }
}

impl From<BulkheadError> for Error {
    fn from(error: BulkheadError) -> Self {
        match error {
            BulkheadError::ShareUsedUp => {
                Self::TooMany { what: "requests at the same time", seconds: 1 }
            }
            _ => Self::unavailable(error),
        }
    }
}

impl From<ObjectError> for Error {
    fn from(error: ObjectError) -> Self {
        Self::unavailable(error)
    }
}

impl From<tokio::task::JoinError> for Error {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::unavailable(error)
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let (status, name) = match self {
            Self::Invalid(problem) => return problem.into_response(),
            Self::Forbidden(detail) => return problem::forbidden(detail).into_response(),
            Self::Unavailable(error) => return Problem::unavailable(error).into_response(),
            Self::TooMany { what, seconds } => {
                return ([(RETRY_AFTER, seconds)], problem::too_many(what, seconds))
                    .into_response();
            }
            Self::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too-large"),
            Self::NotFound => (StatusCode::NOT_FOUND, "not-found"),
            Self::NotAllowed => (StatusCode::METHOD_NOT_ALLOWED, "not-allowed"),
            Self::NotAFolder(_) => (StatusCode::CONFLICT, "not-a-folder"),
            Self::IsAFolder(_) => (StatusCode::CONFLICT, "is-a-folder"),
            Self::Changed => (StatusCode::PRECONDITION_FAILED, "changed"),
            Self::Locked => (StatusCode::LOCKED, "locked"),
            Self::MissingChunks => (StatusCode::CONFLICT, "missing-chunks"),
            Self::StaleCursor => (StatusCode::GONE, "stale-cursor"),
            Self::Quota(_) => (StatusCode::INSUFFICIENT_STORAGE, "quota"),
            Self::Damaged => (StatusCode::INTERNAL_SERVER_ERROR, "damaged"),
        };
        Problem::new(status, &format!("files:{name}"), self.to_string()).into_response()
    }
}
