//! The error of a load, and its type-erased form, which callers with different loaders can share.

use std::any::Any;
use std::error::Error;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

pub(crate) type DynError = dyn Error + Send + Sync + 'static;

/// The reason why a load returned no value.
///
/// It prints the loader's error and has the same [`source`](Error::source), so `?` keeps the whole chain of causes.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LoadError<E> {
    /// The loader returned this error. All callers that waited for the load share it.
    Load(SharedError<E>),
    /// An async loader panicked, or its runtime was shut down.
    Panicked,
    /// The loader requested the key that it was loading.
    Recursive,
}

impl<E> LoadError<E> {
    /// Returns the error of the loader, if there is one.
    pub fn loader_error(&self) -> Option<&E> {
        match self {
            Self::Load(error) => Some(error),
            Self::Panicked | Self::Recursive => None,
        }
    }

    /// Converts back to the loader's error type. `otherwise` converts [`Panicked`](Self::Panicked) and
    /// [`Recursive`](Self::Recursive).
    ///
    /// ```
    /// # mod voussoir { pub mod cache { pub use voussoir_cache::*; } }
    /// use voussoir::cache::Cache;
    ///
    /// #[derive(Clone, Debug, PartialEq, thiserror::Error)]
    /// enum ApiError {
    ///     #[error("no such user")]
    ///     NotFound,
    ///     #[error("internal error")]
    ///     Internal,
    /// }
    ///
    /// let names = Cache::<u32, String>::new(100);
    /// let name = names.get_or_load(&7, |_| Err(ApiError::NotFound));
    /// let name = name.map_err(|error| error.into_loader_error(|_| ApiError::Internal));
    /// assert_eq!(name, Err(ApiError::NotFound));
    /// ```
    ///
    /// Callers share the error, so it must implement `Clone`. For `anyhow::Error` and boxed errors, use `?` instead.
    #[doc(alias = "flatten", alias = "into_inner")]
    pub fn into_loader_error(self, otherwise: impl FnOnce(Self) -> E) -> E
    where
        E: Clone,
    {
        match self {
            Self::Load(shared) => Arc::unwrap_or_clone(shared.error),
            Self::Panicked | Self::Recursive => otherwise(self),
        }
    }
}

/// Clones share the error of the loader, which need not implement `Clone`.
impl<E> Clone for LoadError<E> {
    fn clone(&self) -> Self {
        match self {
            Self::Load(error) => Self::Load(error.clone()),
            Self::Panicked => Self::Panicked,
            Self::Recursive => Self::Recursive,
        }
    }
}

impl<E: fmt::Display> fmt::Display for LoadError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Load(error) => error.fmt(f),
            Self::Panicked => f.write_str("the loader panicked"),
            Self::Recursive => f.write_str("the loader waits for its own key"),
        }
    }
}

impl<E: fmt::Debug + fmt::Display> Error for LoadError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Load(error) => error.source(),
            Self::Panicked | Self::Recursive => None,
        }
    }
}

/// The error of a loader, shared by all callers of its load. It dereferences to that error.
pub struct SharedError<E> {
    error: Arc<E>,
    /// Remembers [`LoaderError::as_error`], because `impl Error` cannot name the trait's parameter.
    as_error: fn(&E) -> Option<&DynError>,
}

impl<E> SharedError<E> {
    /// Wraps the error of a loader, for example to compare it in a test.
    pub fn new<Kind>(error: E) -> Self
    where
        E: LoaderError<Kind>,
    {
        Self { error: Arc::new(error), as_error: E::as_error }
    }
}

impl<E> Deref for SharedError<E> {
    type Target = E;

    fn deref(&self) -> &E {
        &self.error
    }
}

impl<E> Clone for SharedError<E> {
    fn clone(&self) -> Self {
        Self { error: Arc::clone(&self.error), as_error: self.as_error }
    }
}

impl<E: PartialEq> PartialEq for SharedError<E> {
    fn eq(&self, other: &Self) -> bool {
        self.error == other.error
    }
}

impl<E: Eq> Eq for SharedError<E> {}

impl<E: fmt::Debug> fmt::Debug for SharedError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)
    }
}

impl<E: fmt::Display> fmt::Display for SharedError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)
    }
}

impl<E: fmt::Debug + fmt::Display> Error for SharedError<E> {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        (self.as_error)(&self.error)?.source()
    }
}

/// An error that a loader can return: any [`Error`], `anyhow::Error`, `eyre::Report`,
/// `Box<dyn Error + Send + Sync>`, `String`, or `&'static str`.
///
/// You need not implement or name this trait, and the compiler infers `Kind`. The parameter exists because
/// `anyhow::Error` and boxed errors do not implement [`Error`], so a single implementation cannot cover all of them.
#[diagnostic::on_unimplemented(
    message = "a loader cannot return `{Self}` as its error",
    note = "implement `std::error::Error` for it, or return `anyhow::Error`, `Box<dyn Error + Send + Sync>`, or a string"
)]
pub trait LoaderError<Kind>: fmt::Debug + fmt::Display + Send + Sync + 'static {
    /// Returns the start of the chain of causes, or `None` for a plain message.
    fn as_error(&self) -> Option<&(dyn Error + Send + Sync + 'static)>;
}

/// The values of the parameter of [`LoaderError`].
#[expect(unnameable_types, reason = "the compiler infers them")]
mod kind {
    #[derive(Debug)]
    pub enum Standard {}

    #[derive(Debug)]
    pub enum Boxed {}

    #[derive(Debug)]
    pub enum Message {}
}

impl<E: Error + Send + Sync + 'static> LoaderError<kind::Standard> for E {
    fn as_error(&self) -> Option<&DynError> {
        Some(self)
    }
}

// With `Deref`, an `Arc<dyn Error>` would be of two kinds, and the compiler could not choose.
impl<E> LoaderError<kind::Boxed> for E
where
    E: DerefMut<Target = DynError> + fmt::Debug + fmt::Display + Send + Sync + 'static,
{
    fn as_error(&self) -> Option<&DynError> {
        Some(&**self)
    }
}

impl LoaderError<kind::Message> for String {
    fn as_error(&self) -> Option<&DynError> {
        None
    }
}

impl LoaderError<kind::Message> for &'static str {
    fn as_error(&self) -> Option<&DynError> {
        None
    }
}

pub(crate) type SharedResult<V> = Result<V, Failure>;

/// A [`LoadError`] without the type of the loader's error.
#[derive(Clone)]
pub(crate) enum Failure {
    Load(Arc<dyn AnyError>),
    Panicked,
    Recursive,
}

impl Failure {
    pub(crate) fn new<E: LoaderError<Kind>, Kind>(error: E) -> Self {
        Self::Load(Arc::new(SharedError::new(error)))
    }
}

/// A [`SharedError`] of any type.
pub(crate) trait AnyError: Any + Send + Sync {
    /// Returns the loader's own error if possible, so that observers can downcast it.
    fn for_observer(&self) -> &DynError;
}

impl<E: fmt::Debug + fmt::Display + Send + Sync + 'static> AnyError for SharedError<E> {
    fn for_observer(&self) -> &DynError {
        (self.as_error)(&self.error).unwrap_or(self)
    }
}

/// Returns the result of a load for a caller whose loader has the error `E`. Returns `None` if the loader panicked
/// or had an error of another type.
pub(crate) fn downcast<V, E: 'static>(result: SharedResult<V>) -> Option<Result<V, LoadError<E>>> {
    match result {
        Ok(value) => Some(Ok(value)),
        Err(Failure::Load(error)) => {
            let error: &dyn Any = &*error;
            Some(Err(LoadError::Load(error.downcast_ref::<SharedError<E>>()?.clone())))
        }
        Err(Failure::Recursive) => Some(Err(LoadError::Recursive)),
        Err(Failure::Panicked) => None,
    }
}
