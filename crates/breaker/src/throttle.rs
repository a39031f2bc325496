//! The rate limit of a policy. An attempt waits in a queue (`line`) until it is at the front, then for the end of a
//! `pause` that the server has asked for, and then for its tokens. Only the last step uses the limiter.

mod line;
pub(crate) mod options;
mod pause;
pub(crate) mod source;

use std::fmt;
use std::future::poll_fn;
use std::hash::{BuildHasher, Hash, RandomState};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use voussoir_core::internal::sleep_blocking;
use voussoir_core::{Clock, Nanos};
use voussoir_ratelimit::{Answer, Key, Limit, Plan, RateLimit};

use self::line::{GRACE, Line, Position, Waiter};
use self::pause::Pause;
use crate::error::RateLimited;
use crate::event::{BreakerEvent, Observer};

/// How long the values of a plan are cached. The owner of a limiter can change its plans at any time.
const RATE_IS_FRESH_FOR: Duration = Duration::from_secs(10);

/// The time until a new waiter looks at the front of the line. It doubles with each look.
const FIRST_LOOK: Duration = Duration::from_millis(100);

/// Timers and the start of an attempt need this time, however fast the server is.
const MIN_TIME_FOR_ATTEMPT: Duration = Duration::from_millis(10);

pub(crate) struct Throttle {
    limiter: Arc<dyn RateLimit>,
    key: String,
    client_hasher: RandomState,
    max_wait: Duration,
    clock: Clock,
    observer: Observer,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    line: Line,
    pause: Pause,
    rate: Rate,
    rate_read_at: Option<Nanos>,
    /// The longest of the recent attempts.
    peak_latency: Duration,
}

/// What the policy needs to know about the plan of its limiter. Both values are `None` until the limiter has answered.
#[derive(Clone, Copy, Default)]
struct Rate {
    /// The time between two tokens of the fastest limit.
    interval: Option<Duration>,
    /// The highest cost that can ever be allowed.
    capacity: Option<u32>,
}

/// An attempt that needs tokens.
#[derive(Clone, Copy)]
pub(crate) struct Request {
    pub(crate) cost: u32,
    /// The hash of the client's key.
    pub(crate) client: Option<u64>,
    pub(crate) priority: u8,
    pub(crate) kind: RequestKind,
    /// The number of the attempt, from 1.
    pub(crate) number: u32,
    pub(crate) is_thread: bool,
    /// The end of the call.
    pub(crate) end: Nanos,
    /// The most time before `end` that may be kept for the attempt itself.
    pub(crate) max_reserve: Duration,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum RequestKind {
    First,
    /// Goes ahead of first attempts, because its call has already waited in line.
    Retry,
    /// Never waits.
    Hedge,
}

impl Throttle {
    /// Waits until the attempt may start, and takes its tokens.
    pub(crate) async fn acquire(&self, request: Request) -> Result<(), RateLimited> {
        let entry = LineEntry::new(self, request);
        let mut tokens = pin!(entry.take_tokens());
        let result = poll_fn(|context| {
            entry.register(context.waker());
            tokens.as_mut().poll(context)
        })
        .await;

        result.inspect_err(|&limited| BreakerEvent::RateLimited(limited).send_to(&self.observer))
    }

    /// Notes the end of an attempt that began at `start`.
    pub(crate) fn record(&self, start: Nanos, is_success: bool) {
        let latency = self.clock.now().saturating_duration_since(start);
        let mut state = self.state.lock();

        let faded_peak = state.peak_latency.saturating_sub(state.peak_latency / 16);
        state.peak_latency = faded_peak.max(latency);
        if is_success {
            state.pause.count_success(start);
        }
    }

    /// Pauses all attempts, because the server has responded to one that began at `start` with `retry_after`.
    pub(crate) fn pause(&self, start: Nanos, retry_after: Duration) {
        let now = self.clock.now();
        let mut state = self.state.lock();
        let is_new = state.pause.begin(start, now, retry_after);
        let end = state.pause.end();
        let too_late = state.line.wake_all_that_end_before(end);
        drop(state);

        too_late.into_iter().for_each(Waker::wake);
        if is_new {
            let time = end.saturating_duration_since(now);
            BreakerEvent::Paused { time }.send_to(&self.observer);
        }
    }

    pub(crate) fn client(&self, key: &(impl Hash + ?Sized)) -> u64 {
        self.client_hasher.hash_one(key)
    }

    pub(crate) fn is_paused(&self) -> bool {
        let now = self.clock.now();
        now < self.state.lock().pause.end()
    }

    /// Reads the plan of the limiter, unless that was done recently.
    async fn refresh_rate(&self, is_thread: bool) {
        let now = self.clock.now();
        {
            let mut state = self.state.lock();
            let is_fresh =
                |read: Nanos| (read..read.saturating_add(RATE_IS_FRESH_FOR)).contains(&now);
            if state.rate_read_at.is_some_and(is_fresh) {
                return;
            }
            state.rate_read_at = Some(now);
        }

        let (_, plan) = match self.limiter.peek(&Key::new(self.key.as_str()), 0) {
            Answer::Now(answer) => answer,
            // The future may need a runtime.
            _ if is_thread => return,
            later => later.await,
        };
        self.state.lock().rate = Rate::of(&plan);
    }

    /// Waits at most `max_wait` for the limiter.
    async fn ask_limiter(&self, request: Request, max_wait: Duration) -> Result<(), RateLimited> {
        let key = Key::new(self.key.as_str());
        let answer = if request.is_thread {
            self.limiter.until_ready_blocking(&key, request.cost, max_wait)
        } else {
            self.limiter.until_ready_within(&key, request.cost, max_wait).await
        };
        answer.map_err(|denied| RateLimited { retry_after: denied.retry_after() })
    }
}

impl fmt::Debug for Throttle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Throttle").field("max_wait", &self.max_wait).finish_non_exhaustive()
    }
}

impl Rate {
    fn of(plan: &Plan) -> Self {
        let interval = |limit: &Limit| {
            let (count, period) = limit.rate();
            period.checked_div(count)
        };
        let counting = plan.limits().iter().filter(|limit| !limit.refill_time().is_zero());

        Self {
            interval: Some(counting.filter_map(interval).min().unwrap_or_default()),
            capacity: plan.limits().iter().map(Limit::capacity).min(),
        }
    }

    fn never_allows(&self, cost: u32) -> bool {
        self.capacity.is_some_and(|capacity| cost > capacity)
    }
}

impl State {
    /// Returns the time per token by which the front of the line is measured, or `None` if only the first may go on.
    fn front_interval(&self, now: Nanos) -> Option<Duration> {
        self.rate.interval.filter(|_| !self.pause.spaces_attempts(now))
    }
}

/// The place of one attempt in the line. Dropping it leaves the line.
///
/// Using or dropping a waker can run code of the executor, so it happens only after the lock is released.
struct LineEntry<'a> {
    throttle: &'a Throttle,
    request: Request,
    position: Position,
    arrival: Nanos,
    /// The end of the wait.
    give_up_at: Nanos,
}

impl<'a> LineEntry<'a> {
    fn new(throttle: &'a Throttle, request: Request) -> Self {
        let arrival = throttle.clock.now();
        let mut state = throttle.state.lock();
        let position = state.line.join(&request);

        // In an overload, each call would otherwise reach the front at its last moment, and all would time out.
        let needed = state.peak_latency.saturating_mul(2).saturating_add(MIN_TIME_FOR_ATTEMPT);
        let latest_start = request.end.saturating_sub(needed.min(request.max_reserve));

        let give_up_at = match request.kind {
            RequestKind::Hedge => arrival,
            _ => arrival.saturating_add(throttle.max_wait).min(latest_start),
        };
        Self { throttle, request, position, arrival, give_up_at }
    }

    /// Tells the other waiters that this future is being polled.
    fn register(&self, waker: &Waker) {
        let Request { cost, is_thread, .. } = self.request;
        let waiter = Waiter::new(cost, is_thread, self.give_up_at, waker.clone());
        let _old = self.throttle.state.lock().line.insert(self.position, waiter);
    }

    async fn take_tokens(&self) -> Result<(), RateLimited> {
        let Self { throttle, request, .. } = self;
        throttle.refresh_rate(request.is_thread).await;

        loop {
            let max_wait = self.wait_for_turn().await;

            let delay = self.try_start();
            if delay > max_wait {
                return Err(RateLimited { retry_after: Some(delay) });
            }
            if !delay.is_zero() {
                self.sleep(delay).await;
                continue;
            }

            throttle.ask_limiter(*request, max_wait).await?;
            // Tokens that arrive during a pause are discarded. If they were used later, the rate could exceed the
            // limit.
            if !throttle.is_paused() {
                throttle.state.lock().line.serve(self.position);
                return Ok(());
            }
        }
    }

    /// Waits until this attempt is at the front, or can only get a last answer. Returns how long it may still wait.
    async fn wait_for_turn(&self) -> Duration {
        // The timers of tokio stand still while a thread blocks their runtime.
        let wall = Clock::wall();
        let timer = if self.request.is_thread { &wall } else { &self.throttle.clock };

        let mut has_woken_others = false;
        loop {
            let now = self.throttle.clock.now();
            let next_look = if has_woken_others {
                GRACE
            } else {
                now.saturating_duration_since(self.arrival).max(FIRST_LOOK)
            };
            let mut look =
                pin!(timer.timer(next_look.min(self.give_up_at.saturating_duration_since(now))));

            let turn = poll_fn(|context| match self.turn() {
                Some(max_wait) => Poll::Ready(Some(max_wait)),
                None => look.as_mut().poll(context).map(|()| None),
            });

            if let Some(max_wait) = turn.await {
                return max_wait;
            }
            has_woken_others = self.look_at_front(has_woken_others);
        }
    }

    fn turn(&self) -> Option<Duration> {
        let now = self.throttle.clock.now();
        let mut state = self.throttle.state.lock();

        let interval = state.front_interval(now);
        if state.line.reach_front(self.position, interval) {
            return Some(self.give_up_at.saturating_duration_since(now));
        }

        let is_hopeless = now >= self.give_up_at
            || state.pause.end() > self.give_up_at
            || state.rate.never_allows(self.request.cost);
        is_hopeless.then_some(Duration::ZERO)
    }

    /// Skips futures that nobody polls. Returns whether it has woken any in order to find out.
    fn look_at_front(&self, has_woken_others: bool) -> bool {
        let now = self.throttle.clock.now();
        let mut state = self.throttle.state.lock();
        let interval = state.front_interval(now);

        let mut wakers = state.line.remove_unpolled(self.position, now);
        if wakers.is_empty() && !has_woken_others {
            wakers.extend(state.line.test_first(self.position, now));
        }

        let is_testing = !wakers.is_empty();
        wakers.extend(state.line.wake_front(interval));
        drop(state);

        wakers.into_iter().for_each(Waker::wake);
        is_testing
    }

    /// Returns zero if the pause lets this attempt start now, or else the time until it might.
    fn try_start(&self) -> Duration {
        let now = self.throttle.clock.now();
        let mut state = self.throttle.state.lock();

        // An attempt that the limiter will deny must not delay the following ones by its cost.
        let cost = if state.rate.never_allows(self.request.cost) { 0 } else { self.request.cost };
        let gap = state.rate.interval.unwrap_or_default().saturating_mul(cost);
        state.pause.try_start(now, gap, self.request.number)
    }

    async fn sleep(&self, time: Duration) {
        let clock = &self.throttle.clock;
        if self.request.is_thread { sleep_blocking(clock, time) } else { clock.sleep(time).await }
    }
}

impl Drop for LineEntry<'_> {
    fn drop(&mut self) {
        let now = self.throttle.clock.now();
        let mut state = self.throttle.state.lock();
        let _own = state.line.leave(self.position, &self.request);
        let interval = state.front_interval(now);
        let next = state.line.wake_front(interval);
        drop(state);

        next.into_iter().for_each(Waker::wake);
    }
}
