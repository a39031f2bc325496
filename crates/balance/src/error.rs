use std::time::Duration;

use thiserror::Error;
use voussoir_core::internal::RetryHint;

/// The error of a pick that finds no backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "no backend available: {backends} backends, of which {unhealthy} unhealthy, {ejected} ejected, \
     {draining} draining, {excluded} excluded by the caller{}",
    RetryHint(*.retry_after)
)]
#[non_exhaustive]
pub struct NoBackend {
    /// The total number of backends.
    pub backends: usize,
    /// The number of backends that are unhealthy, but not ejected.
    pub unhealthy: usize,
    /// The number of backends that outlier detection has ejected.
    pub ejected: usize,
    /// The number of backends that are draining or have weight 0.
    pub draining: usize,
    /// The number of available backends that the caller ruled out.
    pub excluded: usize,
    pub(crate) retry_after: Option<Duration>,
}

impl NoBackend {
    /// Returns the time until the next probe of an ejected backend, or `None` if none waits for
    /// one.
    pub fn retry_after(&self) -> Option<Duration> {
        self.retry_after
    }
}

/// The error that a balancer returns if it has no backend with the given id.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("unknown backend `{id}`")]
#[non_exhaustive]
pub struct UnknownBackend {
    /// The id that was not found.
    pub id: String,
}
