//! The error of all operations on objects.

use std::sync::Arc;

use http::StatusCode;

use crate::Problem;

/// The reason why an operation on objects failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ObjectError {
    /// The name or prefix is not valid.
    #[error("invalid name {0:?}: expected a path of 1 to 240 letters, digits, `.`, `_`, and `-`")]
    InvalidName(String),
    /// The object does not exist.
    #[error("the object {0} does not exist")]
    NotFound(String),
    /// The disk or S3 failed.
    #[error("cannot use the objects: {0}")]
    Unavailable(Arc<dyn std::error::Error + Send + Sync>),
}

impl From<object_store::Error> for ObjectError {
    fn from(error: object_store::Error) -> Self {
        match error {
            object_store::Error::NotFound { path, .. } => Self::NotFound(path),
            error => Self::Unavailable(Arc::new(error)),
        }
    }
}

impl From<std::io::Error> for ObjectError {
    fn from(error: std::io::Error) -> Self {
        Self::Unavailable(Arc::new(error))
    }
}

impl From<ObjectError> for Problem {
    fn from(error: ObjectError) -> Self {
        match error {
            ObjectError::InvalidName(_) | ObjectError::NotFound(_) => {
                Self::new(StatusCode::NOT_FOUND, "unknown-object", "This file does not exist.")
            }
            ObjectError::Unavailable(_) => Self::unavailable(error),
        }
    }
}
