//! The layer's future, which is boxed only if the request waits or is refused, or in shadow mode.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::Response;
use pin_project_lite::pin_project;
use voussoir_ratelimit::{Decision, Plan};

use crate::response_future::ResponseFuture;
use crate::server::headers::HeaderStyle;

pin_project! {
    /// The response future of [`RateLimitLayer`](crate::RateLimitLayer). `F` is the inner service's
    /// future.
    #[must_use = "futures do nothing unless you await them"]
    pub struct RateLimitFuture<F, B, E> {
        #[pin]
        state: State<F, B, E>,
    }
}

pin_project! {
    #[project = Projected]
    enum State<F, B, E> {
        Allowed { #[pin] response: F, style: HeaderStyle, decision: Decision, plan: Plan },
        Boxed { response: ResponseFuture<B, E> },
    }
}

impl<F, B, E> RateLimitFuture<F, B, E> {
    #[inline]
    pub(super) fn allowed(response: F, style: HeaderStyle, decision: Decision, plan: Plan) -> Self {
        Self { state: State::Allowed { response, style, decision, plan } }
    }

    pub(super) fn boxed(
        response: impl Future<Output = Result<Response<B>, E>> + Send + 'static,
    ) -> Self {
        Self { state: State::Boxed { response: ResponseFuture::new(response) } }
    }
}

impl<F: Future<Output = Result<Response<B>, E>>, B, E> Future for RateLimitFuture<F, B, E> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        match self.project().state.project() {
            Projected::Allowed { response, style, decision, plan } => {
                let mut poll = response.poll(context);
                if let Poll::Ready(Ok(response)) = &mut poll {
                    style.write_if_stricter(response, plan, *decision);
                }
                poll
            }
            Projected::Boxed { response } => Pin::new(response).poll(context),
        }
    }
}

impl<F, B, E> fmt::Debug for RateLimitFuture<F, B, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimitFuture").finish_non_exhaustive()
    }
}
