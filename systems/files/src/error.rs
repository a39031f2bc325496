//! The reasons why a request fails, and their responses as problem details (RFC 9457).

use std::fmt::Display;

use axum::response::{IntoResponse, Response};
use common::db::DbError;
use common::objects::ObjectError;
use common::{Problem, problem};
use http::StatusCode;
use voussoir::breaker::BulkheadError;

use crate::path::FilePath;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Error {
    /// An error that needs no variant of its own, such as an invalid field or an outage.
    #[error(transparent)]
    Common(#[from] Problem),
    #[error("`{field}` is too large: expected at most {limit} {unit}.")]
    TooLarge { field: &'static str, limit: usize, unit: &'static str },
    #[error("This file, folder, version, or link does not exist.")]
    NotFound,
    #[error("`{0}` is not a folder.")]
    NotAFolder(FilePath),
    #[error("`{0}/` is a folder.")]
    IsAFolder(FilePath),
    #[error("The path is not as the request expects. Another device may have changed it.")]
    PreconditionFailed,
    #[error("A WebDAV client has locked `{0}`.")]
    Locked(FilePath),
    #[error(
        "The link of `{0}` would show something that it did not reach when that was deleted or \
         replaced. End the link, or confirm the restore with `publish=true`."
    )]
    WouldPublish(FilePath),
    #[error("Chunks of this file are missing. Send them again.")]
    MissingChunks,
    #[error("The changes after this cursor are not known. List the files again.")]
    StaleCursor,
    #[error(
        "This exceeds the quota of {0} bytes. Purge old versions, or discard unfinished uploads."
    )]
    Quota(u64),
    #[error("A chunk of this file is damaged. Upload the file again to repair it.")]
    Damaged,
}

impl Error {
    pub(crate) fn invalid(field: &str, expected: impl Display) -> Self {
        problem::invalid(field, expected).into()
    }

    pub(crate) fn forbidden(detail: &str) -> Self {
        problem::forbidden(detail).into()
    }

    /// Creates an error that no caller needs to match on.
    pub(crate) fn other(status: StatusCode, name: &str, detail: &str) -> Self {
        Problem::new(status, &format!("files:{name}"), detail).into()
    }

    pub(crate) fn unavailable(error: impl Display) -> Self {
        Problem::unavailable(error).into()
    }
}

impl From<DbError> for Error {
    fn from(error: DbError) -> Self {
        Problem::from(error).into()
    }
}

impl From<BulkheadError> for Error {
    fn from(error: BulkheadError) -> Self {
        Problem::from(error).into()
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

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let (status, name) = match error {
            Error::Common(problem) => return problem,
            Error::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too-large"),
            Error::NotFound => (StatusCode::NOT_FOUND, "not-found"),
            Error::NotAFolder(_) => (StatusCode::CONFLICT, "not-a-folder"),
            Error::IsAFolder(_) => (StatusCode::CONFLICT, "is-a-folder"),
            Error::PreconditionFailed => (StatusCode::PRECONDITION_FAILED, "changed"),
            Error::Locked(_) => (StatusCode::LOCKED, "locked"),
            Error::WouldPublish(_) => (StatusCode::CONFLICT, "would-publish"),
            Error::MissingChunks => (StatusCode::CONFLICT, "missing-chunks"),
            Error::StaleCursor => (StatusCode::GONE, "stale-cursor"),
            Error::Quota(_) => (StatusCode::INSUFFICIENT_STORAGE, "quota"),
            Error::Damaged => (StatusCode::INTERNAL_SERVER_ERROR, "damaged"),
        };
        Self::new(status, &format!("files:{name}"), error.to_string())
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        Problem::from(self).into_response()
    }
}
