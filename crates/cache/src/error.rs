//! The error of a load, and its form without a type, which callers with different loaders can share.

use std::any::Any;
use std::sync::Arc;

use thiserror::Error;

/// The reason why a load returned no value.
#[derive(Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LoadError<E: ?Sized> {
    /// The loader returned this error. All callers that waited for the load share it.
    #[error("{0}")]
    Load(Arc<E>),
    /// An async loader panicked, or its runtime was shut down.
    #[error("the loader panicked")]
    Panicked,
    /// The loader requested the key that it was loading.
    #[error("the loader waits for its own key")]
    Recursive,
}

pub(crate) type AnyError = dyn Any + Send + Sync;

pub(crate) type SharedResult<V> = Result<V, LoadError<AnyError>>;

impl<E> LoadError<E> {
    /// Returns the error of the loader, if there is one.
    pub fn loader_error(&self) -> Option<&E> {
        match self {
            Self::Load(error) => Some(error),
            Self::Panicked | Self::Recursive => None,
        }
    }
}

/// Returns the result of a load for a caller whose loader has the error `E`. Returns `None` if the loader panicked
/// or had an error of another type.
pub(crate) fn downcast<V, E>(result: SharedResult<V>) -> Option<Result<V, LoadError<E>>>
where
    E: Send + Sync + 'static,
{
    match result {
        Ok(value) => Some(Ok(value)),
        Err(LoadError::Load(error)) => Some(Err(LoadError::Load(error.downcast().ok()?))),
        Err(LoadError::Recursive) => Some(Err(LoadError::Recursive)),
        Err(LoadError::Panicked) => None,
    }
}

/// Clones share the error of the loader, which need not implement `Clone`.
impl<E: ?Sized> Clone for LoadError<E> {
    fn clone(&self) -> Self {
        match self {
            Self::Load(error) => Self::Load(Arc::clone(error)),
            Self::Panicked => Self::Panicked,
            Self::Recursive => Self::Recursive,
        }
    }
}
