//! The service and the future that rate limits and bulkheads share.

use std::fmt;
use std::future::Future;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http::Request;
use http::request::Parts;
use pin_project_lite::pin_project;
use tower::Service;
use tower::util::Oneshot;

/// Decides whether a service that returns `Result<R, E>` may handle a request.
pub trait Gate<R, E>: Clone {
    /// Kept while the service handles the request.
    type Permit;

    /// Decides on a request.
    fn admit(&self, request: &Parts) -> Admission<Self::Permit, Result<R, E>>;

    /// Ends the permit, and completes the result of the service.
    fn finish(permit: Self::Permit, result: Result<R, E>) -> Result<R, E>;
}

/// The answer of a [`Gate`].
#[expect(missing_debug_implementations, reason = "users cannot name it")]
pub enum Admission<P, O> {
    /// The service handles the request.
    Admitted(P),
    /// The caller gets this result, and the service does not see the request.
    Refused(O),
    /// The decision needs time.
    Waiting(BoxFuture<Result<P, O>>),
}

pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A service behind a rate limit or a bulkhead.
///
/// All clones share the state of the layer.
#[derive(Clone, Debug)]
pub struct Gated<G, S> {
    gate: G,
    inner: S,
}

impl<G, S> Gated<G, S> {
    pub(crate) fn new(gate: G, inner: S) -> Self {
        Self { gate, inner }
    }
}

impl<G, S, A> Service<Request<A>> for Gated<G, S>
where
    S: Service<Request<A>> + Clone + Send + 'static,
    S::Future: Send,
    A: Send + 'static,
    G: Gate<S::Response, S::Error>,
    G::Permit: Send + 'static,
    S::Response: 'static,
    S::Error: 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = GatedFuture<G, S::Future, S::Response, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    // Decide here and not in `poll_ready`: callers may never use a service that is ready.
    fn call(&mut self, request: Request<A>) -> Self::Future {
        let (parts, body) = request.into_parts();
        match self.gate.admit(&parts) {
            Admission::Admitted(permit) => GatedFuture::Running {
                future: self.inner.call(Request::from_parts(parts, body)),
                permit: Some(permit),
            },
            Admission::Refused(result) => {
                // The instance that is ready may hold a permit, which nobody would use.
                self.inner = self.inner.clone();
                GatedFuture::Refused { result: Some(result) }
            }
            Admission::Waiting(admitted) => {
                let request = Request::from_parts(parts, body);
                // Keep the instance that is ready, and leave the clone.
                let clone = self.inner.clone();
                let service = mem::replace(&mut self.inner, clone);
                GatedFuture::Waiting {
                    future: Box::pin(async move {
                        let permit = match admitted.await {
                            Ok(permit) => permit,
                            Err(refused) => return refused,
                        };
                        // A connection may have closed during the wait, so `Oneshot` checks again
                        // whether the service is ready.
                        G::finish(permit, Oneshot::new(service, request).await)
                    }),
                }
            }
        }
    }
}

pin_project! {
    /// The response future of [`Gated`].
    #[project = Projected]
    pub enum GatedFuture<G, F, R, E>
    where
        G: Gate<R, E>,
    {
        #[doc(hidden)]
        Running {
            #[pin]
            future: F,
            permit: Option<G::Permit>,
        },
        #[doc(hidden)]
        Refused { result: Option<Result<R, E>> },
        #[doc(hidden)]
        Waiting { future: BoxFuture<Result<R, E>> },
    }
}

impl<G, F, R, E> Future for GatedFuture<G, F, R, E>
where
    G: Gate<R, E>,
    F: Future<Output = Result<R, E>>,
{
    type Output = Result<R, E>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.project() {
            Projected::Running { future, permit } => {
                let result = ready!(future.poll(context));
                let permit = permit.take().expect("polled after completion");
                Poll::Ready(G::finish(permit, result))
            }
            Projected::Refused { result } => {
                Poll::Ready(result.take().expect("polled after completion"))
            }
            Projected::Waiting { future } => future.as_mut().poll(context),
        }
    }
}

impl<G: Gate<R, E>, F, R, E> fmt::Debug for GatedFuture<G, F, R, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GatedFuture").finish_non_exhaustive()
    }
}
