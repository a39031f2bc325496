mod acquire;
pub(crate) mod builder;
mod call;
pub(crate) mod config;
mod control;
pub(crate) mod error;
#[cfg(all(test, voussoir_loom))]
mod models;
mod record;
#[cfg(feature = "std")]
pub(crate) mod registry;
#[cfg(all(test, voussoir_shuttle))]
mod schedules;
mod settings;
pub(crate) mod state;
pub(crate) mod stats;
pub(crate) mod window;

use alloc::boxed::Box;

use voussoir_core::{Nanos, Outcome, SystemClock};

use self::settings::Settings;
use self::state::{BreakerState, Word};
use self::stats::BreakerStats;
#[cfg(feature = "std")]
use self::window::Ring;
use self::window::{Counts, Outcomes, TimeWindow, Window};
use crate::event::{BreakerEvent, Observer};
use crate::permit::PermitIssuer;
use crate::random::SharedRandom;
use crate::sync::{AtomicU32, AtomicU64, Ordering};

/// A circuit breaker: refuses calls to a callee that keeps failing.
///
/// Use one breaker for each callee, and share it in an `Arc`. For one breaker per host or tenant,
/// use `BreakerRegistry`.
///
/// ```
/// use voussoir_breaker::{BreakerState, CircuitBreaker};
///
/// let breaker = CircuitBreaker::builder().consecutive_failures(3).build()?;
/// for _ in 0..3 {
///     breaker.try_acquire()?.failure();
/// }
/// assert_eq!(breaker.state(), BreakerState::Open);
/// assert!(breaker.try_acquire().is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # States
///
/// * **Closed**: all calls pass. The breaker opens when too many calls in its [`Window`] failed.
/// * **Open**: all calls are refused. Each refusal says when to retry.
/// * **Half-open**: after the open time, a few calls pass, and exactly that many. The breaker
///   closes or opens again as soon as their outcomes decide it. A call that never ends does not
///   keep the breaker half-open: after a while, another one replaces it.
/// * **Ramping up** (optional): a growing share of the calls passes.
///
/// You can also set the states isolated, disabled, and metrics-only by hand.
///
/// An outcome counts only if the state has not changed since the call was admitted. A call that
/// hung since before the breaker opened can neither close it nor open it again.
///
/// # Cost
///
/// A call takes a few nanoseconds and writes nothing while all calls in the window succeed. Calls
/// do not allocate. The clock is read only for slow calls, windows of time, and changes of the
/// state.
#[derive(Debug)]
pub struct CircuitBreaker<C = SystemClock> {
    /// A [`Word`].
    state: AtomicU64,
    /// The window as [`Outcomes`], if it fits into one word.
    outcomes: AtomicU64,
    /// The value of `outcomes` when all calls in the window succeeded. It is `u64::MAX` if the
    /// window is not in `outcomes`, or if calls are timed.
    all_successes: AtomicU64,
    history: History,
    /// The end of the current state. Written only while the state is changing, like the next two.
    deadline: AtomicU64,
    /// The length of the current state in nanoseconds. A deadline that is further away shows that
    /// the clock was set back.
    period: AtomicU64,
    /// How often in a row the half-open calls failed.
    reopenings: AtomicU32,
    settings: Settings,
    random: SharedRandom,
    observer: Observer,
    clock: C,
    now: fn(&C) -> Nanos,
}

/// Where the outcomes of calls are stored.
#[derive(Debug)]
enum History {
    /// In [`CircuitBreaker::outcomes`].
    Word,
    #[cfg(feature = "std")]
    Ring(Box<Ring>),
    Time(Box<TimeWindow>),
}

/// The state of one permit.
#[derive(Clone, Copy, Debug)]
pub struct Admission {
    generation: u32,
    /// The start of the call, if calls are timed.
    start: Nanos,
}

impl<C> CircuitBreaker<C> {
    fn new(
        settings: Settings,
        random: SharedRandom,
        observer: Observer,
        (clock, now): (C, fn(&C) -> Nanos),
    ) -> Self {
        let history = History::new(&settings);
        let breaker = Self {
            state: AtomicU64::new(Word::CLOSED.0),
            outcomes: AtomicU64::new(0),
            all_successes: AtomicU64::new(u64::MAX),
            history,
            deadline: AtomicU64::new(0),
            period: AtomicU64::new(0),
            reopenings: AtomicU32::new(0),
            settings,
            random,
            observer,
            clock,
            now,
        };
        breaker.clear_window(0);
        breaker
    }

    /// Returns the state. Takes one atomic load.
    #[inline]
    pub fn state(&self) -> BreakerState {
        self.word().state()
    }

    /// Returns whether the breaker would admit a call now, without counting one. A load balancer can
    /// use it to prefer other callees.
    ///
    /// While the breaker is ramping up, the answer is always yes.
    pub fn would_admit(&self) -> bool {
        let word = self.word();
        match word.state() {
            BreakerState::Isolated => false,
            BreakerState::HalfOpen
                if word.admitted() < u32::from(self.settings.half_open_calls) =>
            {
                true
            }
            BreakerState::Open | BreakerState::HalfOpen => self.is_due_at(self.now()),
            _ => true,
        }
    }

    /// Returns the state and the counts of the window.
    pub fn stats(&self) -> BreakerStats {
        self.stats_at(self.now())
    }

    /// Returns the state and the counts of the window at `now`.
    pub fn stats_at(&self, now: Nanos) -> BreakerStats {
        let word = self.word();
        let counts = match word.state() {
            BreakerState::HalfOpen => {
                let (failures, slow) = (word.failures(), word.slow());
                Counts { calls: word.successes() + failures, failures, slow }
            }
            state if state.uses_window() => self.counts_at(now, word.generation()),
            _ => Counts::default(),
        };
        self.stats_of(word, counts)
    }

    /// Opens the breaker for `period`, or as long as its options say, unless the state is no longer
    /// `from`. Returns whether it did.
    #[cold]
    fn open(&self, from: Word, now: Nanos, period: Option<u64>) -> bool {
        let reopenings = match from.state() {
            BreakerState::HalfOpen => self.reopenings.load(Ordering::Acquire).saturating_add(1),
            _ => 0,
        };
        let random = || self.random.fraction();
        let period = period.unwrap_or_else(|| self.settings.open_period(reopenings, random));
        self.change(from, from.next(BreakerState::Open), now, period, reopenings)
    }

    /// Changes the state to `to` for `period` nanoseconds, with an empty window, unless it is no
    /// longer `from`. Returns whether it did.
    ///
    /// Only one thread at a time can change the state, so that the deadline, the period, and the
    /// window always belong to the state.
    fn change(&self, from: Word, to: Word, now: Nanos, period: u64, reopenings: u32) -> bool {
        if from.is_changing() || !self.swap(from, from.changing()) {
            return false;
        }
        self.deadline.store(now.as_nanos().saturating_add(period), Ordering::Release);
        self.period.store(period, Ordering::Release);
        self.reopenings.store(reopenings, Ordering::Release);
        self.clear_window(to.generation());
        self.state.store(to.0, Ordering::Release);
        self.notify_change(from, to);
        true
    }

    fn clear_window(&self, generation: u32) {
        match (&self.history, self.settings.window) {
            (History::Word, Window::Calls(calls)) => {
                // Loom does not order a plain store after a concurrent compare-and-swap.
                self.outcomes.swap(Outcomes::empty(generation).0, Ordering::AcqRel);
                if !self.settings.times_calls() {
                    let all_successes = Outcomes::all_successes(generation, calls).0;
                    self.all_successes.store(all_successes, Ordering::Release);
                }
            }
            (History::Time(window), _) => window.clear(),
            // A ring clears itself when it gets the first outcome of a generation.
            _ => {}
        }
    }

    fn counts_at(&self, now: Nanos, generation: u32) -> Counts {
        match &self.history {
            History::Word => self.window_word().counts(self.settings.times_calls()),
            #[cfg(feature = "std")]
            History::Ring(ring) => ring.counts(generation),
            History::Time(window) => {
                let _ = generation;
                window.counts(now)
            }
        }
    }

    fn stats_of(&self, word: Word, counts: Counts) -> BreakerStats {
        BreakerStats {
            state: word.state(),
            calls: counts.calls,
            failures: counts.failures,
            slow: counts.slow,
            reopenings: self.reopenings.load(Ordering::Acquire),
            generation: word.generation(),
        }
    }

    /// Returns whether the time of the current state is over at `now`.
    fn is_due_at(&self, now: Nanos) -> bool {
        self.deadline.load(Ordering::Acquire) <= now.as_nanos()
    }

    /// Returns whether the breaker is closed or admits calls again at `now`, so that removing it
    /// loses only the counts of its window.
    #[cfg(feature = "std")]
    fn is_settled_at(&self, now: Nanos) -> bool {
        match self.state() {
            BreakerState::Closed => true,
            BreakerState::Isolated | BreakerState::Disabled | BreakerState::MetricsOnly => false,
            _ => self.is_due_at(now),
        }
    }

    #[inline]
    fn word(&self) -> Word {
        Word(self.state.load(Ordering::Acquire))
    }

    #[inline]
    fn window_word(&self) -> Outcomes {
        Outcomes(self.outcomes.load(Ordering::Acquire))
    }

    #[inline]
    fn swap(&self, from: Word, to: Word) -> bool {
        self.state.compare_exchange(from.0, to.0, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    fn notify(&self, event: BreakerEvent) {
        self.observer.notify(|observe| observe(&event));
    }

    fn notify_change(&self, from: Word, to: Word) {
        let (from, to, generation) = (from.state(), to.state(), to.generation());
        if from != to {
            self.notify(BreakerEvent::StateChanged { from, to, generation });
        }
    }
}

impl<C> PermitIssuer for CircuitBreaker<C> {
    type Ticket = Admission;

    #[inline]
    fn finish(&self, admission: Admission, outcome: Outcome, now: impl Fn() -> Nanos) {
        match outcome {
            Outcome::Success => self.record(admission, false, now),
            Outcome::Failure | Outcome::TimedOut => self.record(admission, true, now),
            Outcome::Refused | Outcome::Ignored => self.readmit(admission),
        }
    }

    #[cold]
    fn abandon(&self, admission: Admission) {
        #[cfg(feature = "std")]
        if std::thread::panicking() {
            return self.record(admission, true, || self.now());
        }
        self.readmit(admission);
    }

    #[inline]
    fn now(&self) -> Nanos {
        (self.now)(&self.clock)
    }
}

impl History {
    fn new(settings: &Settings) -> Self {
        let with_slow = settings.times_calls();
        match settings.window {
            Window::Time(time) => Self::Time(Box::new(TimeWindow::new(time))),
            #[cfg(feature = "std")]
            Window::Calls(calls) if calls > Outcomes::max_calls(with_slow) => {
                Self::Ring(Box::new(Ring::new(calls, with_slow)))
            }
            Window::Calls(_) => {
                let _ = with_slow;
                Self::Word
            }
        }
    }
}
