use std::borrow::Cow;
use std::sync::Arc;

use http::request::Parts;

/// A function that computes a value from the head of a request.
pub(crate) type RequestFn<T> = Arc<dyn Fn(&Parts) -> T + Send + Sync>;

/// A function that finds a string in the head of a request.
pub(crate) type RequestText = Arc<dyn Fn(&Parts) -> Option<&str> + Send + Sync>;

/// A function that finds or computes the name of a request's client.
pub(crate) type KeyFn = dyn Fn(&Parts) -> Option<Cow<'_, str>> + Send + Sync;
