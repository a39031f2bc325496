//! Errors, and their responses.
//!
//! An error response has problem details (RFC 9457), plus the `error` field that Mastodon's clients
//! show. OAuth errors use the format of RFC 6749 instead.

use std::fmt::Display;

use axum::Json;
use axum::response::{AppendHeaders, IntoResponse, Response};
use common::Problem;
use common::accounts::AccountError;
use common::db::DbError;
use common::objects::ObjectError;
use common::quota::QuotaError;
use http::StatusCode;
use serde_json::json;

pub(crate) type Result<T, E = FeedError> = std::result::Result<T, E>;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum FeedError {
    #[error("{0}")]
    Invalid(String),
    #[error("This {0} does not exist.")]
    NotFound(&'static str),
    #[error("{0}")]
    Forbidden(String),
    /// An OAuth error, with one of the error codes from RFC 6749.
    #[error("{description}")]
    OAuth { code: &'static str, description: &'static str },
    #[error(transparent)]
    Db(#[from] DbError),
    #[error(transparent)]
    Other(#[from] Problem),
}

impl FeedError {
    pub(crate) fn invalid(field: &str, expected: impl Display) -> Self {
        Self::Invalid(format!("`{field}` is not valid: expected {expected}."))
    }

    pub(crate) fn unreadable_body(reason: impl Display) -> Self {
        let detail = format!("The body is not valid: {reason}.");
        Problem::new(StatusCode::BAD_REQUEST, "unreadable-body", detail).into()
    }

    pub(crate) fn unavailable(error: impl Display) -> Self {
        Problem::unavailable(error).into()
    }

    pub(crate) const fn oauth(code: &'static str, description: &'static str) -> Self {
        Self::OAuth { code, description }
    }
}

impl From<AccountError> for FeedError {
    fn from(error: AccountError) -> Self {
        Self::Other(error.into())
    }
}

impl From<QuotaError> for FeedError {
    fn from(error: QuotaError) -> Self {
        match error {
            QuotaError::Db(error) => error.into(),
            QuotaError::Exceeded { limit } => Self::Invalid(format!(
                "Your files can have at most {limit} bytes together. \
                 Delete posts with files to free space. \
                 Uploads without a post count for one day."
            )),
        }
    }
}

impl From<ObjectError> for FeedError {
    fn from(error: ObjectError) -> Self {
        Self::Other(error.into())
    }
}

impl IntoResponse for FeedError {
    fn into_response(self) -> Response {
        let detail = self.to_string();
        let problem = match self {
            Self::Invalid(_) => {
                Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid-field", detail)
            }
            Self::NotFound(_) => Problem::new(StatusCode::NOT_FOUND, "feed:not-found", detail),
            Self::Forbidden(_) => common::problem::forbidden(&detail),
            Self::Db(error) => error.into(),
            Self::Other(problem) => problem,
            Self::OAuth { code, description } => {
                let is_unknown = code == "invalid_client";
                let status =
                    if is_unknown { StatusCode::UNAUTHORIZED } else { StatusCode::BAD_REQUEST };
                let body = json!({ "error": code, "error_description": description });
                return (status, Json(body)).into_response();
            }
        };

        let body = json!({
            "error": problem.detail,
            "type": problem.kind,
            "title": problem.status.canonical_reason(),
            "status": problem.status.as_u16(),
            "detail": problem.detail,
        });
        (problem.status, AppendHeaders(problem.headers), Json(body)).into_response()
    }
}
