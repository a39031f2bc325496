//! Waiting for a limiter: one line of futures per key, in the order in which they arrived.
//!
//! A waiting future reserves nothing. The first future in a line sleeps until the limiter can allow
//! its request, and takes the tokens at that moment. When it leaves the line, it wakes the next
//! one. So no tokens are lost when a future is dropped, and the limit holds however late a future
//! is polled.
//!
//! A future can be held without being polled, for example in a `select!` loop or in a buffered
//! stream. If it is first in line, it must not block the others. So each future also
//! wakes up by itself when the first one should have left the line. It wakes the first one, lets
//! other tasks run, and if the first one has not been polled until then, removes it from the line.
//! A removed future returns to its old position when it is polled again.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use voussoir_core::{Clock, Nanos};

/// The lines of futures that wait for a limiter.
#[derive(Debug, Default)]
pub(crate) struct WaitLines(Mutex<Lines>);

#[derive(Debug, Default)]
struct Lines {
    waiters: BTreeMap<Position, Waiter>,
    arrivals: u64,
}

/// The hash of the key, and a number that increases with each arrival.
type Position = (u64, u64);

#[derive(Debug, Default)]
struct Waiter {
    /// `None` after the waker was used, until the next poll.
    waker: Option<Waker>,
    polls: u64,
    /// When the limiter can allow the request, if this future is first in line. Zero if it has not
    /// asked the limiter yet.
    ready_at: Nanos,
}

impl WaitLines {
    /// Lets the first future in line ask the limiter again, because tokens were returned.
    pub(crate) fn retry_first(&self, key: u64) {
        let waker = self.0.lock().make_first_due(key);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Lets all futures ask the limiter again, because the limits have changed.
    pub(crate) fn retry_all(&self) {
        let wakers: Vec<_> =
            self.0.lock().waiters.values_mut().filter_map(Waiter::make_due).collect();
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Waits in the line of `key` until `attempt` returns a result instead of a time to wait. Its argument says
    /// whether this future is first in line, and may take tokens.
    pub(crate) async fn wait<R>(
        &self,
        key: u64,
        clock: &Clock,
        attempt: impl Fn(bool) -> Result<R, Duration>,
    ) -> R {
        let now = || clock.now();
        let mut entry = LineEntry::new(&self.0, key, now());
        loop {
            let turn = poll_fn(|context| entry.poll_turn(context, now())).await;
            let wait = match (attempt(matches!(turn, Turn::Now)), turn) {
                (Ok(result), _) => return result,
                (Err(_), Turn::After(wait)) => wait,
                (Err(wait), Turn::Now) => {
                    entry.set_ready_at(now().saturating_add(wait));
                    wait
                }
            };
            let mut timer = pin!(clock.sleep(wait));
            poll_fn(|context| {
                if entry.is_due(context, now()) {
                    return Poll::Ready(());
                }
                timer.as_mut().poll(context)
            })
            .await;
        }
    }
}

impl Lines {
    fn first(&mut self, key: u64) -> Option<(Position, &mut Waiter)> {
        let mut line = self.waiters.range_mut((key, 0)..=(key, u64::MAX));
        line.next().map(|(position, waiter)| (*position, waiter))
    }

    fn make_first_due(&mut self, key: u64) -> Option<Waker> {
        self.first(key)?.1.make_due()
    }
}

impl Waiter {
    /// Lets the future ask the limiter at its next poll. Returns its waker, for use after the lock is released.
    fn make_due(&mut self) -> Option<Waker> {
        self.ready_at = Nanos::ZERO;
        self.waker.take()
    }
}

/// When a future can ask the limiter.
enum Turn {
    Now,
    After(Duration),
}

/// The shortest time between two checks of a first future whose time is far away.
const MIN_RECHECK: Duration = Duration::from_millis(100);

/// The entry of one future in a line. Dropping it leaves the line.
struct LineEntry<'a> {
    lines: &'a Mutex<Lines>,
    position: Position,
    arrived_at: Nanos,
    /// The future that this one woke because its time had come, and how often it had been polled by
    /// then.
    woken: Option<(Position, u64)>,
}

// Cloning, dropping, and using a waker can run code of the executor, so it must happen without the
// lock. So variables for old wakers are declared before the guard, and dropped after it.
impl<'a> LineEntry<'a> {
    fn new(lines: &'a Mutex<Lines>, key: u64, now: Nanos) -> Self {
        let mut locked = lines.lock();
        locked.arrivals += 1;
        let position = (key, locked.arrivals);
        drop(locked);
        Self { lines, position, arrived_at: now, woken: None }
    }

    /// Registers the waker in the line and returns the one that it replaces.
    fn register(&self, lines: &mut Lines, waker: Waker) -> Option<Waker> {
        let waiter = lines.waiters.entry(self.position).or_default();
        waiter.polls += 1;
        waiter.waker.replace(waker)
    }

    /// Waits until this future is first in line, or returns how long to sleep before the next check.
    fn poll_turn(&mut self, context: &Context<'_>, now: Nanos) -> Poll<Turn> {
        let waker = context.waker().clone();
        let mut old_wakers = Vec::new();
        let mut lines = self.lines.lock();
        old_wakers.extend(self.register(&mut lines, waker));
        while let Some((position, first)) = lines.first(self.position.0) {
            if position == self.position {
                break;
            }
            if now < first.ready_at {
                let wait = first.ready_at.saturating_duration_since(now);
                return Poll::Ready(Turn::After(self.recheck_after(now, wait)));
            }
            if self.woken != Some((position, first.polls)) {
                self.woken = Some((position, first.polls));
                let first = first.waker.take();
                drop(lines);
                if let Some(first) = first {
                    first.wake();
                }
                // Let the first future run before the next check.
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            old_wakers.extend(lines.waiters.remove(&position).and_then(|removed| removed.waker));
        }
        Poll::Ready(Turn::Now)
    }

    /// Returns how long to sleep if the time of the first future comes after `wait`.
    ///
    /// The first future wakes this one in time. This timer is only for the case that it does not. It
    /// grows with the time in line, so that long lines do not wake up all at once again and again.
    fn recheck_after(&self, now: Nanos, wait: Duration) -> Duration {
        let patience = now.saturating_duration_since(self.arrived_at) / 4;
        let interval = patience.max(MIN_RECHECK);
        // The first future can leave early, and the next one may not be polled.
        if wait > interval * 3 { interval } else { wait.max(patience) }
    }

    /// Returns whether this future is first in line and its time has come.
    fn is_due(&self, context: &Context<'_>, now: Nanos) -> bool {
        let waker = context.waker().clone();
        let _old_waker;
        let mut lines = self.lines.lock();
        _old_waker = self.register(&mut lines, waker);
        let first = lines.first(self.position.0);
        first.is_some_and(|(position, first)| position == self.position && first.ready_at <= now)
    }

    /// Sets when to ask the limiter again, unless this future was woken since it asked: then tokens
    /// may have been returned.
    fn set_ready_at(&self, ready_at: Nanos) {
        if let Some(waiter) = self.lines.lock().waiters.get_mut(&self.position)
            && waiter.waker.is_some()
        {
            waiter.ready_at = ready_at;
        }
    }
}

impl Drop for LineEntry<'_> {
    fn drop(&mut self) {
        let mut lines = self.lines.lock();
        let key = self.position.0;
        let is_first = lines.first(key).is_some_and(|(position, _)| position == self.position);
        let removed = lines.waiters.remove(&self.position);
        let next = if is_first { lines.make_first_due(key) } else { None };
        drop(lines);
        drop(removed);
        if let Some(next) = next {
            next.wake();
        }
    }
}
