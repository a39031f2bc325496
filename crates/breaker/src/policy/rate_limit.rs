//! The steps of an attempt that concern the rate limit of its policy.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::poll_immediate;
use voussoir_core::Nanos;
use voussoir_core::internal::timeout_since;

use super::Policy;
use super::attempt::{Call, Failure, Mode, Round};
use super::caller::Caller;
use crate::deadline::DeadlineExceeded;
use crate::error::ErrorClass;
use crate::permit::BorrowedPermit;
use crate::throttle::{Request, RequestKind, Throttle};

impl Policy {
    /// Returns the same policy for calls that take `cost` tokens of its [rate limit](crate::PolicyBuilder::rate_limit)
    /// with each attempt, such as the tokens of a prompt or the bytes of an upload. The default is 1.
    ///
    /// A call that costs more than the limit ever allows fails immediately. Without a rate limit, the cost has no effect.
    #[must_use]
    pub fn with_cost(&self, cost: u32) -> Self {
        Self { cost, ..self.clone() }
    }
}

impl<'a, E, C: Caller<E>> Call<'a, E, C> {
    /// Takes the tokens for an attempt. If that needs a wait, it sets a new `start` and gets a new `permit`.
    pub(super) async fn take_tokens(
        &self,
        throttle: &Throttle,
        number: u32,
        is_hedge: bool,
        start: &mut Nanos,
        permit: &mut Option<BorrowedPermit<'a>>,
    ) -> Result<(), Box<Failure<E>>> {
        let kind = match number {
            _ if is_hedge => RequestKind::Hedge,
            1 => RequestKind::First,
            _ => RequestKind::Retry,
        };

        let time_of_call = self.end.saturating_duration_since(self.start);
        let request = Request {
            cost: self.policy.cost,
            client: self.policy.client,
            priority: self.policy.priority,
            kind,
            number,
            is_thread: self.mode == Mode::Blocking,
            end: self.end,
            max_reserve: self.parts.attempt_timeout.min(time_of_call / 2),
        };

        // The breaker may open during the wait, and a probe that waits would keep other probes from the server.
        let mut unused_permit = UnusedPermit(permit.take());
        let mut tokens = pin!(self.acquire_in_time(throttle, request));
        if self.mode == Mode::Async
            && let Some(result) = poll_immediate(tokens.as_mut()).await
        {
            result?;
            *permit = unused_permit.0.take();
            return Ok(());
        }
        drop(unused_permit);

        tokens.await?;
        *start = self.parts.clock.now();
        *permit = self.admit(*start)?;
        Ok(())
    }

    async fn acquire_in_time(
        &self,
        throttle: &Throttle,
        request: Request,
    ) -> Result<(), Box<Failure<E>>> {
        let tokens = pin!(throttle.acquire(request));
        let result = match self.mode {
            Mode::Blocking => tokens.await,
            // The limiter may have another clock, or a store that hangs.
            Mode::Async => {
                let time = self.end.saturating_duration_since(self.start);
                let in_time = timeout_since(&self.parts.clock, self.start, time, tokens).await;
                in_time.map_err(|_| Failure::refusal(DeadlineExceeded))?
            }
        };
        result.map_err(Failure::refusal)
    }

    /// Polls an attempt while it waits for the rate limit, because that time must not cause a hedge. Returns its result
    /// if it has ended.
    pub(super) async fn until_sent<F: Future>(
        &self,
        round: &Round,
        mut attempt: Pin<&mut F>,
    ) -> Option<F::Output> {
        self.parts.throttle.as_ref()?;
        poll_fn(|context| match attempt.as_mut().poll(context) {
            Poll::Pending if round.is_sent.load(Relaxed) => Poll::Ready(None),
            poll => poll.map(Some),
        })
        .await
    }

    /// Tells the rate limit how an attempt that began at `start` has ended.
    pub(super) fn inform_throttle(&self, start: Nanos, failure: Option<ErrorClass>) {
        let Some(throttle) = &self.parts.throttle else { return };

        throttle.record(start, failure.is_none());
        if let Some(retry_after) = failure.and_then(|class| self.pause_after(class)) {
            throttle.pause(start, retry_after);
        }
    }

    /// Returns how long an error of this class pauses all calls.
    pub(super) fn pause_after(&self, class: ErrorClass) -> Option<Duration> {
        self.parts.throttle.as_ref()?;
        // A server that sheds load rejects only the excess, so a pause would fail the calls that it could have served.
        let ErrorClass::Refused { retry_after } = class else { return None };

        // One server's refusal says nothing about the other servers.
        retry_after.filter(|time| !time.is_zero() && !self.caller.has_untried_server())
    }
}

/// A permit of the circuit breaker whose attempt has not been sent, so it says nothing about the server.
struct UnusedPermit<'a>(Option<BorrowedPermit<'a>>);

impl Drop for UnusedPermit<'_> {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(BorrowedPermit::ignore);
    }
}
