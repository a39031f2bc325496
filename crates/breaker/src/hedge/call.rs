use alloc::boxed::Box;
use alloc::vec::Vec;
use core::future::poll_fn;
use core::pin::{Pin, pin};
use core::task::{Context, Poll};

use voussoir_core::internal::ReadClock;
use voussoir_core::{Outcome, Sleep};

use super::Hedge;
use super::attempts::HedgedCall;
use crate::deadline::Deadline;
use crate::retry::attempts::Attempt;

impl<C: ReadClock> Hedge<C> {
    /// Awaits the first success of `work`, which runs again if it takes too long.
    ///
    /// A failure counts only if no other attempt is running. If you drop the future, all attempts
    /// are dropped. Allocates only for attempts after the first one.
    ///
    /// # Errors
    ///
    /// Returns the last error if all attempts fail.
    pub async fn call_async<T, E, F>(
        &self,
        sleep: impl Sleep,
        mut work: impl FnMut(Attempt) -> F,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let work = |number| work(Attempt::new(number, Deadline::NEVER));
        self.race(Deadline::NEVER, &sleep, work).await
    }

    /// Like [`call_async`](Self::call_async), but starts no attempt at or after `deadline`.
    pub(crate) async fn race<T, E, F>(
        &self,
        deadline: Deadline,
        sleep: &impl Sleep,
        mut work: impl FnMut(u32) -> F,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let call = HedgedCall::start_at(self.clock.now(), self);
        let first = pin!(work(1));
        let mut attempts = Attempts { call, first: Some(first), others: Vec::new() };
        let mut timer = pin!(None);
        poll_fn(|context| {
            loop {
                if let Poll::Ready(result) = attempts.poll(context, &self.clock) {
                    return Poll::Ready(result);
                }
                if timer.is_none() {
                    let now = self.clock.now();
                    let Some(delay) = attempts.call.delay_at(now) else { return Poll::Pending };
                    if deadline.check_at(now.saturating_add(delay)).is_err() {
                        return Poll::Pending;
                    }
                    timer.set(Some(sleep.sleep(delay)));
                }
                let Some(due) = timer.as_mut().as_pin_mut() else { return Poll::Pending };
                if due.poll(context).is_pending() {
                    return Poll::Pending;
                }
                timer.set(None);
                if let Some(number) = attempts.call.start_next_at(self.clock.now()) {
                    attempts.others.push((number, Box::pin(work(number))));
                }
            }
        })
        .await
    }
}

/// The running attempts.
struct Attempts<'a, F, C> {
    call: HedgedCall<'a, C>,
    /// On the stack, because most calls need no other attempt.
    first: Option<Pin<&'a mut F>>,
    others: Vec<(u32, Pin<Box<F>>)>,
}

impl<F, T, E, C: ReadClock> Attempts<'_, F, C>
where
    F: Future<Output = Result<T, E>>,
{
    fn poll(&mut self, context: &mut Context<'_>, clock: &C) -> Poll<Result<T, E>> {
        if let Some(first) = &mut self.first
            && let Poll::Ready(result) = first.as_mut().poll(context)
        {
            self.first = None;
            if self.call.finish_at(clock.now(), 1, Outcome::of(&result)) {
                return Poll::Ready(result);
            }
        }
        let mut index = 0;
        while let Some((number, attempt)) = self.others.get_mut(index) {
            let Poll::Ready(result) = attempt.as_mut().poll(context) else {
                index += 1;
                continue;
            };
            let number = *number;
            self.others.remove(index);
            if self.call.finish_at(clock.now(), number, Outcome::of(&result)) {
                return Poll::Ready(result);
            }
        }
        Poll::Pending
    }
}
