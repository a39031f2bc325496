//! The reasons for rejecting a request, and their responses.

use axum::response::{IntoResponse, Response};
use http::header::WWW_AUTHENTICATE;
use http::{HeaderValue, StatusCode};
use thiserror::Error;

use crate::Problem;
use crate::db::DbError;

/// An error from authenticating, looking up, or changing an account.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AccountError {
    /// The password or the token is missing or wrong.
    #[error("The name, the password, or the token is missing or wrong.")]
    Unauthorized,
    /// There were too many wrong passwords. Contains the seconds to wait.
    #[error("There were too many wrong passwords. Try again in {0} s.")]
    TooManyGuesses(u64),
    /// The request came from a page on another origin.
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
    /// An operator has named an account that does not exist.
    #[error("There is no account with this name.")]
    UnknownAccount,
    /// An operator has tried to disable their own account.
    #[error("Operators cannot disable their own account.")]
    OwnAccount,
    /// A derived token (one that was created with another token or a session) was used to create a
    /// token.
    #[error("This token cannot create other tokens. Use the password.")]
    DerivedToken,
    /// The server cannot do the work, for example because the database is not available, or too
    /// many password checks are queued.
    #[error("cannot check or change an account: {}", .0.detail)]
    Unavailable(Problem),
}

impl AccountError {
    pub(super) fn unavailable(error: impl std::fmt::Display) -> Self {
        Self::Unavailable(Problem::unavailable(error))
    }
}

impl From<DbError> for AccountError {
    fn from(error: DbError) -> Self {
        Self::Unavailable(error.into())
    }
}

impl From<AccountError> for Problem {
    fn from(error: AccountError) -> Self {
        let detail = error.to_string();
        let problem = |status, name| Self::new(status, name, detail);

        match error {
            AccountError::Unauthorized => {
                // WebDAV clients send their password only after this challenge.
                let challenge = HeaderValue::from_static(r#"Basic realm="voussoir""#);
                problem(StatusCode::UNAUTHORIZED, "unauthorized")
                    .with_header(WWW_AUTHENTICATE, challenge)
            }
            AccountError::TooManyGuesses(seconds) => {
                problem(StatusCode::TOO_MANY_REQUESTS, "too-many-guesses").with_retry_after(seconds)
            }
            AccountError::CrossSite => problem(StatusCode::FORBIDDEN, "cross-site"),
            AccountError::NotOperator => problem(StatusCode::FORBIDDEN, "not-operator"),
            AccountError::InvalidName => problem(StatusCode::BAD_REQUEST, "invalid-name"),
            AccountError::InvalidPassword => problem(StatusCode::BAD_REQUEST, "invalid-password"),
            AccountError::NameTaken => problem(StatusCode::CONFLICT, "name-taken"),
            AccountError::UnknownAccount => problem(StatusCode::NOT_FOUND, "unknown-account"),
            AccountError::OwnAccount => problem(StatusCode::CONFLICT, "own-account"),
            AccountError::DerivedToken => problem(StatusCode::FORBIDDEN, "derived-token"),
            AccountError::Unavailable(problem) => problem,
        }
    }
}

impl IntoResponse for AccountError {
    fn into_response(self) -> Response {
        Problem::from(self).into_response()
    }
}
