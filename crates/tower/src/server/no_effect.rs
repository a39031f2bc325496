//! The proof that a request had no effect, so that its retry may run.

use http::{Request, Response};

/// A marker that tells an [`IdempotencyLayer`](crate::IdempotencyLayer) that a request changed
/// nothing, so it is safe to run again.
///
/// With `NoEffect` in a response's extensions, the layer [frees the
/// key](crate::IdempotencyLayer#when-does-a-retry-run), whatever the status:
///
/// ```
/// use axum::response::{IntoResponse, Response};
/// use axum::{Extension, http::StatusCode};
/// # mod voussoir { pub use voussoir_tower as tower; }
/// use voussoir::tower::NoEffect;
///
/// # struct Transaction;
/// # impl Transaction { async fn commit(self) -> std::io::Result<()> { Ok(()) } }
/// # async fn begin_and_insert_payment() -> std::io::Result<Transaction> { Ok(Transaction) }
/// async fn pay() -> Response {
///     // A transaction that fails before its commit has changed nothing.
///     let Ok(transaction) = begin_and_insert_payment().await else {
///         return (StatusCode::SERVICE_UNAVAILABLE, Extension(NoEffect)).into_response();
///     };
///
///     match transaction.commit().await {
///         Ok(()) => StatusCode::CREATED.into_response(),
///         // Perhaps only the reply was lost, so the key must stay used.
///         Err(_) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
///     }
/// }
/// ```
///
/// Add it only with proof, such as a rolled-back transaction or a connection that was never opened,
/// or the work may be done twice. A timeout, a connection reset, or a 5xx response from another
/// service proves nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NoEffect;

/// Marks a request that holds an idempotency key, so that a rate limit or bulkhead layer that
/// rejects this request adds `NoEffect` to its response.
///
/// A `Refusal` in the response would not prove that the handler did not run. The handler may have
/// done its work, called another service, and returned that service's refusal.
#[derive(Clone, Copy)]
pub(crate) struct KeyGranted;

/// Adds [`NoEffect`] to a layer's rejection of a request that has [`KeyGranted`].
pub(crate) fn rejected<A, B>(request: &Request<A>, mut response: Response<B>) -> Response<B> {
    if request.extensions().get::<KeyGranted>().is_some() {
        response.extensions_mut().insert(NoEffect);
    }
    response
}
