#[cfg(feature = "std")]
pub(crate) mod timeout;

/// How a call ended.
///
/// Permits of breakers, bulkheads, and load balancers take it in their `finish` method. Each of them
/// decides which outcomes count: a circuit breaker counts failures and timeouts, but no refusals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The call succeeded.
    Success,
    /// The callee failed, for example with a 500 response or a reset connection.
    Failure,
    /// The callee did not answer in time.
    TimedOut,
    /// The callee refused the call because it is overloaded, for example with a 429 or 503 response.
    Refused,
    /// The call says nothing about the callee, for example because the request was invalid or the
    /// caller gave up.
    Ignored,
}

impl Outcome {
    /// Returns `Success` for `Ok` and `Failure` for `Err`.
    #[inline]
    pub const fn of<T, E>(result: &Result<T, E>) -> Self {
        if result.is_ok() { Self::Success } else { Self::Failure }
    }
}
