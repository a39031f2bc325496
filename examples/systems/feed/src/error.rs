//! Errors, and their responses. Mastodon's clients expect `{"error": …}` instead of problem details.

use std::fmt::Display;

use axum::Json;
use axum::response::{IntoResponse, Response};
use common::accounts::AccountError;
use common::db::DbError;
use common::objects::ObjectError;
use common::{Problem, store::StoreError};
use http::{StatusCode, header::RETRY_AFTER};
use serde_json::json;
use voussoir::breaker::BulkheadError;

pub(crate) type Result<T, E = FeedError> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum FeedError {
    #[error("{0}")]
    Invalid(String),
    #[error("This {0} does not exist.")]
    NotFound(&'static str),
    #[error("{0}")]
    Forbidden(&'static str),
    #[error("{1}")]
    Unreadable(StatusCode, String),
    /// The seconds to wait.
    #[error("You have sent too many requests. Try again in {0} s.")]
    TooMany(u64),
    /// An error code of RFC 6749, and its description.
    #[error("{0}")]
    OAuth(&'static str, &'static str),
    #[error(transparent)]
    Account(#[from] AccountError),
    #[error(transparent)]
    Object(#[from] ObjectError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Unavailable(String),
}

impl FeedError {
    pub(crate) fn invalid(field: &str, expected: impl Display) -> Self {
        Self::Invalid(format!("`{field}` is not valid: expected {expected}."))
    }

    pub(crate) fn unavailable(error: impl Display) -> Self {
        Self::Unavailable(format!("{error}"))
    }
}

impl From<BulkheadError> for FeedError {
    fn from(error: BulkheadError) -> Self {
        match error {
            BulkheadError::ShareUsedUp => Self::TooMany(1),
            _ => Self::unavailable(error),
        }
    }
}

impl From<DbError> for FeedError {
    fn from(error: DbError) -> Self {
        Self::Store(error.into())
    }
}

impl From<sqlx::Error> for FeedError {
    fn from(error: sqlx::Error) -> Self {
        Self::Store(error.into())
    }
}

impl IntoResponse for FeedError {
    fn into_response(self) -> Response {
        let retry_after = match self {
            Self::TooMany(seconds) | Self::Account(AccountError::TooManyGuesses(seconds)) => {
                Some([(RETRY_AFTER, seconds)])
            }
            _ => None,
        };
        let own = json!({ "error": self.to_string() });
        let shared = |problem: Problem| (problem.status, json!({ "error": problem.detail }));
        let (status, body) = match self {
            Self::Invalid(_) => (StatusCode::UNPROCESSABLE_ENTITY, own),
            Self::NotFound(_) => (StatusCode::NOT_FOUND, own),
            Self::Forbidden(_) => (StatusCode::FORBIDDEN, own),
            Self::Unreadable(status, _) => (status, own),
            Self::TooMany(_) => (StatusCode::TOO_MANY_REQUESTS, own),
            Self::OAuth(code, text) => {
                (StatusCode::BAD_REQUEST, json!({ "error": code, "error_description": text }))
            }
            Self::Account(error) => shared(error.into()),
            Self::Object(error) => shared(error.into()),
            Self::Store(_) | Self::Unavailable(_) => shared(Problem::unavailable(self)),
        };
        (status, retry_after, Json(body)).into_response()
    }
}
