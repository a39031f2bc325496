use voussoir_core::Outcome;
use voussoir_core::internal::ReadClock;

use super::CircuitBreaker;
use super::error::BreakerError;

/// Methods that make a call and end its permit.
impl<C: ReadClock> CircuitBreaker<C> {
    /// Calls `work` if the breaker admits it. Counts `Ok` as a success and `Err` as a failure.
    ///
    /// # Errors
    ///
    /// Returns [`BreakerError::Open`] if the breaker refused the call, or the error of `work`.
    #[inline]
    pub fn call<T, E>(&self, work: impl FnOnce() -> Result<T, E>) -> Result<T, BreakerError<E>> {
        self.call_with(work, Outcome::of)
    }

    /// Like [`call`](Self::call), but `classify` decides what a result means.
    ///
    /// ```
    /// use voussoir_breaker::{CircuitBreaker, Outcome};
    ///
    /// let breaker = CircuitBreaker::builder().build()?;
    /// // A missing page says nothing bad about the server.
    /// let page = breaker.call_with(
    ///     || Err::<(), u16>(404),
    ///     |result| match result {
    ///         Err(400..=499) => Outcome::Ignored,
    ///         other => Outcome::of(other),
    ///     },
    /// );
    /// assert!(page.is_err());
    /// assert_eq!(breaker.stats().calls, 0);
    /// # Ok::<(), voussoir_breaker::ConfigError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// See [`call`](Self::call).
    #[inline]
    pub fn call_with<T, E>(
        &self,
        work: impl FnOnce() -> Result<T, E>,
        classify: impl FnOnce(&Result<T, E>) -> Outcome,
    ) -> Result<T, BreakerError<E>> {
        let permit = self.try_acquire()?;
        let result = work();
        permit.finish(classify(&result));
        result.map_err(BreakerError::Inner)
    }

    /// Like [`call`](Self::call), but for a future. Takes `|| async { … }` or `async || { … }`.
    ///
    /// If you drop the future, the outcome is ignored.
    ///
    /// # Errors
    ///
    /// See [`call`](Self::call).
    pub async fn call_async<T, E, F>(&self, work: impl FnOnce() -> F) -> Result<T, BreakerError<E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        self.call_async_with(work, Outcome::of).await
    }

    /// Like [`call_async`](Self::call_async), but `classify` decides what a result means.
    ///
    /// # Errors
    ///
    /// See [`call`](Self::call).
    pub async fn call_async_with<T, E, F>(
        &self,
        work: impl FnOnce() -> F,
        classify: impl FnOnce(&Result<T, E>) -> Outcome,
    ) -> Result<T, BreakerError<E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        let permit = self.try_acquire()?;
        let result = work().await;
        permit.finish(classify(&result));
        result.map_err(BreakerError::Inner)
    }
}
