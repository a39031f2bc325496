//! The reasons for refusing a request, and their responses.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use thiserror::Error;

use crate::Problem;
use crate::store::StoreError;

/// The error of finding or changing an account.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AccountError {
    /// The password or the token is missing or wrong.
    #[error("The name, the password, or the token is missing or wrong.")]
    Unauthorized,
    /// There were too many wrong passwords. Contains the seconds to wait.
    #[error("There were too many wrong passwords. Try again in {0} s.")]
    TooManyGuesses(u64),
    /// A page of another origin has sent the request.
    #[error("Pages of other sites cannot use this service.")]
    CrossSite,
    /// The account is not an operator.
    #[error("Only operators can do this.")]
    NotOperator,
    /// The name of a new account is invalid.
    #[error("The name must have 1 to 32 characters out of a-z, 0-9, _, and -.")]
    InvalidName,
    /// A new password is invalid.
    #[error("The password must have 1 to 1,024 bytes.")]
    InvalidPassword,
    /// The name of a new account is in use.
    #[error("An account with this name exists.")]
    NameTaken,
    /// The database is not available, or too many passwords wait for their check.
    #[error("cannot check or change an account: {0}")]
    Unavailable(String),
}

impl AccountError {
    pub(super) fn unavailable(error: impl std::fmt::Display) -> Self {
        Self::Unavailable(format!("{error}"))
    }
}

impl From<StoreError> for AccountError {
    fn from(error: StoreError) -> Self {
        Self::unavailable(error)
    }
}

impl From<sqlx::Error> for AccountError {
    fn from(error: sqlx::Error) -> Self {
        Self::unavailable(error)
    }
}

impl From<AccountError> for Problem {
    fn from(error: AccountError) -> Self {
        let (status, name) = match error {
            AccountError::Unauthorized => (StatusCode::UNAUTHORIZED, "unauthorized"),
            AccountError::TooManyGuesses(_) => (StatusCode::TOO_MANY_REQUESTS, "too-many-guesses"),
            AccountError::CrossSite => (StatusCode::FORBIDDEN, "cross-site"),
            AccountError::NotOperator => (StatusCode::FORBIDDEN, "not-operator"),
            AccountError::InvalidName => (StatusCode::BAD_REQUEST, "invalid-name"),
            AccountError::InvalidPassword => (StatusCode::BAD_REQUEST, "invalid-password"),
            AccountError::NameTaken => (StatusCode::CONFLICT, "name-taken"),
            AccountError::Unavailable(_) => return Self::unavailable(error),
        };
        Self::new(status, name, error.to_string())
    }
}

impl IntoResponse for AccountError {
    fn into_response(self) -> Response {
        let header = match self {
            // WebDAV clients send their password only after this challenge.
            Self::Unauthorized => {
                Some([(WWW_AUTHENTICATE, r#"Basic realm="voussoir""#.to_owned())])
            }
            Self::TooManyGuesses(seconds) => Some([(RETRY_AFTER, seconds.to_string())]),
            _ => None,
        };
        (header, Problem::from(self)).into_response()
    }
}
