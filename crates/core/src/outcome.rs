//! The meaning of each event. Circuit breakers, load balancers, layers, and the connection to Redis all judge a call
//! with this module, so that no part draws a wrong conclusion from the result of another.

pub(crate) mod successes;
pub(crate) mod timeout;

/// How a call ended.
///
/// Pass it to the `finish` method of a circuit breaker's permit, or of a load balancer's pick. Policies and layers
/// choose it for you:
///
/// | End of a call | Outcome | Counts against the server |
/// |---|---|---|
/// | the response is complete, or the client left after its head | `Success` | no |
/// | the body still runs after 5 s | `Success`, and later `Failure` if it breaks off | only the failure |
/// | the server reported an error, in the head or the trailers, or the body broke off | `Failure` | yes |
/// | our `attempt_timeout` ended it, or our `timeout` after at least half of it | `TimedOut` | yes |
/// | the client left, its own deadline passed, or a hedge won | `Abandoned` | if the server is silent |
/// | the server refused it | `Refused` | no |
/// | it failed while we waited for the client to send or to read | `Ignored` | no |
/// | our timer fired late, because this process is busy | `Ignored` | no |
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Outcome {
    /// The call succeeded.
    Success,
    /// The server failed, for example with a 500 response or a reset connection.
    Failure,
    /// The server did not answer in the time that your service allows.
    TimedOut,
    /// The caller gave up earlier. This is the outcome of a permit or a pick that you drop.
    ///
    /// The server may hang, or the caller may be impatient. The call counts as `TimedOut` if all of the
    /// following hold, and otherwise as `Ignored`:
    ///
    /// * It ran longer than the slowest of the last 100 to 200 successes, or than a second if there was none.
    /// * No call to the server has succeeded since it began.
    /// * Since the last success, callers have waited in vain for a second. So impatient clients cannot harm a server
    ///   that completes at least one call per second.
    ///
    /// A load balancer has other servers, so it needs less proof. It counts all abandoned calls as soon as callers
    /// have waited in vain for a second, and for twice the time of the slowest success.
    Abandoned,
    /// The server refused the call because it is overloaded, for example with a 429 or 503 response.
    Refused,
    /// The call says nothing about the server, for example because the request was invalid.
    Ignored,
}

impl Outcome {
    /// Returns `Success` for `Ok` and `Failure` for `Err`.
    pub const fn of<T, E>(result: &Result<T, E>) -> Self {
        if result.is_ok() { Self::Success } else { Self::Failure }
    }

    /// Returns whether the outcome is `Failure` or `TimedOut`.
    pub const fn is_failure(self) -> bool {
        matches!(self, Self::Failure | Self::TimedOut)
    }
}
