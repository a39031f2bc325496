//! The rule that says whether a retry may run: how a request has ended, and how much its handler promises.

use http::StatusCode;

/// The outcomes of a request after which an [`IdempotencyLayer`](crate::IdempotencyLayer) runs the handler again for a
/// retry.
///
/// Each level includes those above it. Choose the highest one for which your handler keeps its promise:
///
/// | Level | A retry runs after | The handler promises |
/// |---|---|---|
/// | `Rejected` | status 503, or a status that asks the client to sign in, to correct its headers, to go elsewhere, or to try later | no effect before such a response |
/// | `Failed` (default) | also any other status 5xx except 504, an error, or a panic | no effect before these, as with a transaction that rolls back |
/// | `Interrupted` | also status 504, a failure after a call has timed out, the [handler timeout](crate::IdempotencyLayer::handler_timeout), or the death of the process | to recognize the key itself |
///
/// After an outcome that the level does not include, the key stays used, and retries get status 409 with
/// [`OutcomeUnknown`](crate::RefusalReason::OutcomeUnknown).
///
/// The statuses of `Rejected` are 307, 308, 401, 403, 407, 408, 409, 411, 412, 415, 417, 421, 423, 425, 426, 428, 429,
/// 431, and 503. All other statuses from 200 to 499 are final, and retries get the same response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Rerun {
    /// Only a request that was rejected runs again. Like Stripe, the layer does not run a request again after status 500.
    Rejected,
    /// A request also runs again after its handler has reported a failure.
    #[default]
    Failed,
    /// A request also runs again if nobody knows whether it had its effect.
    Interrupted,
}

impl Rerun {
    /// Returns the lowest level at which a retry runs after this status, or `None` if the status is final.
    pub(super) fn after(status: StatusCode) -> Option<Self> {
        match status.as_u16() {
            // These concern the target or the headers, which a client may change in its retry.
            307 | 308 | 401 | 403 | 407 | 411 | 412 | 415 | 417 | 421 | 426 | 428 | 431 => {
                Some(Self::Rejected)
            }
            // These ask for the same request at a later time.
            408 | 409 | 423 | 425 | 429 | 503 => Some(Self::Rejected),
            200..500 => None,
            // Work that has timed out may still have its effect.
            504 => Some(Self::Interrupted),
            _ => Some(Self::Failed),
        }
    }
}
