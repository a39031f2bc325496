//! The errors of an operation. The first word of each message tells the client whether it is safe
//! to retry.

use std::fmt::Display;

use serde::{Deserialize, Serialize};
use voussoir::quorum::ConfigError;

/// The error for a response that does not fit its request.
pub(crate) const UNEXPECTED: &str = "unexpected response: all nodes must run the same version";

/// The result of a client's operation.
pub(crate) type Outcome<T> = Result<T, Failure>;

/// The reason why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Failure {
    /// Nothing has changed. It is safe to retry.
    #[error("UNAVAILABLE {0}")]
    Unavailable(String),
    /// The write may or may not take effect.
    #[error("INDETERMINATE {0}; the write may still take effect")]
    Indeterminate(String),
    /// The request is not valid.
    #[error("ERR {0}")]
    Invalid(String),
}

impl Failure {
    /// Returns the message without the prefix that names the kind of failure.
    pub(crate) fn reason(&self) -> &str {
        let (Self::Unavailable(text) | Self::Indeterminate(text) | Self::Invalid(text)) = self;
        text
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        invalid(error)
    }
}

pub(crate) fn unavailable(reason: impl Display) -> Failure {
    Failure::Unavailable(reason.to_string())
}

pub(crate) fn invalid(reason: impl Display) -> Failure {
    Failure::Invalid(reason.to_string())
}
