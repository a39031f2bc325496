//! A result that is either ready or pending.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The result of a [`RateLimit`](crate::RateLimit), which you can `.await`. Only a limiter that has
/// to wait allocates a future.
#[must_use = "a limiter may do nothing until you await its answer"]
#[non_exhaustive]
pub enum Answer<T> {
    /// The limiter knows the result.
    Now(T),
    /// The limiter queries a server, or waits.
    Later(Pin<Box<dyn Future<Output = T> + Send>>),
}

impl<T> Answer<T> {
    /// Creates an answer that `future` computes.
    pub fn later(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self::Later(Box::pin(future))
    }
}

impl<T> IntoFuture for Answer<T> {
    type Output = T;
    type IntoFuture = AnswerFuture<T>;

    fn into_future(self) -> AnswerFuture<T> {
        AnswerFuture(Some(self))
    }
}

impl<T: fmt::Debug> fmt::Debug for Answer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now(result) => f.debug_tuple("Now").field(result).finish(),
            Self::Later(_) => f.write_str("Later(..)"),
        }
    }
}

/// The future of an [`Answer`].
#[derive(Debug)]
#[must_use = "futures do nothing unless you await them"]
pub struct AnswerFuture<T>(Option<Answer<T>>);

// The result is only moved, and never pinned.
impl<T> Unpin for AnswerFuture<T> {}

impl<T> Future for AnswerFuture<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        match self.0.take().expect("a future is not polled after its end") {
            Answer::Now(result) => Poll::Ready(result),
            Answer::Later(mut future) => {
                let poll = future.as_mut().poll(context);
                if poll.is_pending() {
                    self.0 = Some(Answer::Later(future));
                }
                poll
            }
        }
    }
}
