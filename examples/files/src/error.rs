//! The reasons why a request fails, and their responses.

use std::fmt::Display;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::RETRY_AFTER;
use service::Problem;
use service::fair_bulkhead::Busy;
use service::objects::ObjectError;
use service::store::StoreError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("Invalid `{field}`: expected {expected}.")]
    Invalid { field: &'static str, expected: String },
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
    #[error("There are too many {what}. Try again in {seconds} s.")]
    TooMany { what: &'static str, seconds: u64 },
    #[error("A chunk of this file is damaged. Upload the file again to repair it.")]
    Damaged,
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    pub(crate) fn invalid(field: &'static str, expected: impl Display) -> Self {
        Self::Invalid { field, expected: format!("{expected}") }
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

impl From<Busy> for Error {
    fn from(busy: Busy) -> Self {
        match busy {
            Busy::Key(what) => Self::TooMany { what, seconds: 1 },
            Busy::Node(error) => Self::unavailable(error),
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
            Self::Invalid { .. } => (StatusCode::BAD_REQUEST, "invalid-field"),
            Self::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too-large"),
            Self::Forbidden(_) => (StatusCode::FORBIDDEN, "forbidden"),
            Self::NotFound => (StatusCode::NOT_FOUND, "not-found"),
            Self::NotAllowed => (StatusCode::METHOD_NOT_ALLOWED, "not-allowed"),
            Self::NotAFolder(_) => (StatusCode::CONFLICT, "not-a-folder"),
            Self::IsAFolder(_) => (StatusCode::CONFLICT, "is-a-folder"),
            Self::Changed => (StatusCode::PRECONDITION_FAILED, "changed"),
            Self::Locked => (StatusCode::LOCKED, "locked"),
            Self::MissingChunks => (StatusCode::CONFLICT, "missing-chunks"),
            Self::StaleCursor => (StatusCode::GONE, "stale-cursor"),
            Self::Quota(_) => (StatusCode::INSUFFICIENT_STORAGE, "quota"),
            Self::TooMany { .. } => (StatusCode::TOO_MANY_REQUESTS, "too-many"),
            Self::Damaged => (StatusCode::INTERNAL_SERVER_ERROR, "damaged"),
            Self::Unavailable(error) => return Problem::unavailable(error).into_response(),
        };
        let wait = match self {
            Self::TooMany { seconds, .. } => Some([(RETRY_AFTER, seconds.to_string())]),
            _ => None,
        };
        (wait, Problem::new(status, &format!("files:{name}"), self.to_string())).into_response()
    }
}
