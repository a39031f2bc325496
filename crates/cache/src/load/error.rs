use alloc::sync::Arc;

use thiserror::Error;

/// Why a load returned no value.
///
/// ```
/// use std::sync::Arc;
/// use voussoir_cache::LoadError;
///
/// let error = LoadError::Load(Arc::new("no such user"));
/// assert_eq!(error.to_string(), "no such user");
/// assert_eq!(error.loader_error(), Some(&"no such user"));
/// ```
#[derive(Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LoadError<E> {
    /// The loader returned this error. All callers that waited for it share it.
    #[error("{0}")]
    Load(Arc<E>),
    /// The loader requested the key that it was loading, directly or through the loads of other
    /// threads. Circles between tasks are not detected.
    #[error("the loader waits for its own key")]
    Recursive,
    /// The load of another caller took too long.
    #[error("the load of another caller did not end in time")]
    TimedOut,
}

impl<E> LoadError<E> {
    /// Returns the error of the loader, if there is one.
    pub fn loader_error(&self) -> Option<&E> {
        match self {
            Self::Load(error) => Some(error),
            _ => None,
        }
    }
}

/// Clones share the error of the loader, which need not implement `Clone`.
impl<E> Clone for LoadError<E> {
    fn clone(&self) -> Self {
        match self {
            Self::Load(error) => Self::Load(Arc::clone(error)),
            Self::Recursive => Self::Recursive,
            Self::TimedOut => Self::TimedOut,
        }
    }
}
