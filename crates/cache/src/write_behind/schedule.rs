//! Decides which keys the store gets next.
//!
//! ```text
//! fresh keys ── a batch fails ──▶ two halves ── a single key fails ──▶ suspect
//!                                  ▲      │                            ▲     │
//!                                  └ fails┘                            └fails┘
//! ```
//!
//! The three kinds take turns, so bad writes cannot keep good ones waiting. Many failures in a row are an outage: the
//! queue then sends only one batch at a time to probe the store.
//!
//! Suspects that have used up their attempts also take part in *rounds*: some *trials* of suspects, and then one fresh
//! key as their [control](super::blame).

use std::collections::BTreeMap;
use std::time::Duration;
use std::{iter, mem};

use voussoir_core::Nanos;
use voussoir_core::internal::Random;

use super::builder::Options;
use super::pending::Position;

/// The search for bad writes in a batch causes shorter runs of failures, and must not pause the other writes.
const OUTAGE_AFTER: u32 = 16;

/// The longest pause between probes, so that writes resume soon after an outage.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// For this time, a success shows that the store works.
const WITNESS_FOR: Duration = Duration::from_millis(100);

/// The suspects that share a control.
const ROUND_SIZE: usize = 64;

/// The longest time for which a control waits for its trials.
const ROUND_TIME: Duration = Duration::from_secs(1);

/// Small halves isolate a bad write soonest, and large ones get the most writes through.
const TURNS: [Turn; 5] =
    [Turn::Fresh, Turn::Round, Turn::SmallestHalf, Turn::Suspect, Turn::LargestHalf];

#[derive(Clone, Copy)]
enum Turn {
    Fresh,
    SmallestHalf,
    Suspect,
    LargestHalf,
    Round,
}

/// Where the keys of a batch have waited.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Origin {
    Fresh,
    Half,
    Suspect,
    /// A suspect that is tried before the end of its backoff.
    Trial,
    /// A fresh key that is sent alone after some trials.
    Control,
}

pub(super) struct Schedule<K> {
    options: Options,
    fresh: BTreeMap<Position, K>,
    /// By size and ticket.
    halves: BTreeMap<(usize, u64), Vec<K>>,
    /// By the end of the backoff and ticket.
    suspects: BTreeMap<(Nanos, u64), K>,
    /// The tickets of the suspects that need strikes, with the end of their backoff.
    on_trial: BTreeMap<u64, Nanos>,
    tickets: u64,
    turn: usize,
    round: Option<Round>,
    rounds: usize,
    running_trials: usize,
    /// The keys whose trials have failed since the last control.
    tried: Vec<K>,
    last_success: Option<Nanos>,
    failures_in_row: u32,
    /// Whether a batch of fresh keys has failed since the last success.
    has_fresh_failure: bool,
    paused_until: Nanos,
    random: Random,
}

struct Round {
    end: Nanos,
    trials_left: usize,
}

impl<K> Schedule<K> {
    pub(super) fn new(options: Options) -> Self {
        Self {
            options,
            fresh: BTreeMap::new(),
            halves: BTreeMap::new(),
            suspects: BTreeMap::new(),
            on_trial: BTreeMap::new(),
            tickets: 0,
            turn: 0,
            round: None,
            rounds: 0,
            running_trials: 0,
            tried: Vec::new(),
            last_success: None,
            failures_in_row: 0,
            has_fresh_failure: false,
            paused_until: Nanos::ZERO,
            random: Random::from_entropy(),
        }
    }

    /// Returns whether the next batch may be due earlier than before.
    pub(super) fn add_fresh(&mut self, position: Position, key: K) -> bool {
        self.fresh.insert(position, key);
        [1, self.options.batch_size].contains(&self.free_keys())
    }

    pub(super) fn add_half(&mut self, keys: Vec<K>) {
        let ticket = self.next_ticket();
        self.halves.insert((keys.len(), ticket), keys);
    }

    pub(super) fn add_suspect(&mut self, key: K, failures: u32, needs_strikes: bool, now: Nanos) {
        let due = now.saturating_add(self.backoff(failures, self.options.max_backoff));
        let ticket = self.next_ticket();
        self.suspects.insert((due, ticket), key);
        if needs_strikes {
            self.on_trial.insert(ticket, due);
        }
    }

    /// Takes the keys of the next batch. Fresh changes with a number below `flush` do not wait for their interval.
    /// Without `may_retry`, only fresh keys are taken.
    pub(super) fn take(
        &mut self,
        now: Nanos,
        flush: u64,
        may_retry: bool,
    ) -> Option<(Vec<K>, Origin)> {
        if now < self.paused_until {
            return None;
        }
        if self.round.is_none() && !self.on_trial.is_empty() && !self.fresh.is_empty() {
            self.begin_round(now);
        }

        (0..TURNS.len()).find_map(|_| {
            self.turn = (self.turn + 1) % TURNS.len();
            match TURNS[self.turn] {
                Turn::Fresh => Some((self.take_fresh(now, flush)?, Origin::Fresh)),
                Turn::Round => self.take_from_round(now, may_retry),
                _ if !may_retry => None,
                Turn::SmallestHalf => Some((self.halves.pop_first()?.1, Origin::Half)),
                Turn::LargestHalf => Some((self.halves.pop_last()?.1, Origin::Half)),
                Turn::Suspect => Some((vec![self.take_suspect(now)?], Origin::Suspect)),
            }
        })
    }

    /// Returns when to call [`Self::take`] again after it has returned nothing.
    pub(super) fn next_due(&self, now: Nanos, may_retry: bool) -> Option<Nanos> {
        if now < self.paused_until {
            return Some(self.paused_until);
        }

        let fresh = self.fresh.keys().next().filter(|_| self.free_keys() > 0);
        let fresh = fresh.map(|position| position.due);
        let control = self.round.as_ref().map(|round| round.end);
        let suspect = self.suspects.keys().next().filter(|_| may_retry).map(|&(due, _)| due);
        [fresh, control, suspect].into_iter().flatten().min()
    }

    /// Returns whether the store has accepted a write a moment ago.
    pub(super) fn follows_success(&self, now: Nanos) -> bool {
        self.has_succeeded_within(WITNESS_FOR, now)
    }

    /// Records a batch that has ended or was dropped.
    pub(super) fn note_end(&mut self, origin: Origin) {
        self.running_trials -= usize::from(origin == Origin::Trial);
    }

    pub(super) fn note_success(&mut self, now: Nanos) {
        self.last_success = Some(now);
        self.failures_in_row = 0;
        self.has_fresh_failure = false;
        self.paused_until = now;
    }

    pub(super) fn note_failure(&mut self, origin: Origin, now: Nanos) {
        // While new writes succeed, failures of suspects are no sign of an outage.
        let works = !self.has_fresh_failure && self.has_succeeded_within(MAX_PAUSE, now);
        match origin {
            Origin::Trial => return,
            Origin::Suspect if works => return,
            Origin::Suspect | Origin::Half => {}
            Origin::Fresh => self.has_fresh_failure = true,
            Origin::Control => {
                // No further trials before each suspect has had its backoff.
                self.on_trial.clear();
                self.has_fresh_failure = true;
            }
        }

        self.failures_in_row = self.failures_in_row.saturating_add(1);

        let probes = self.failures_in_row.saturating_sub(OUTAGE_AFTER);
        let pause = self.backoff(probes, self.options.max_backoff.min(MAX_PAUSE));
        self.paused_until = now.saturating_add(pause);

        // A control after a pause would have a better chance than its trials.
        if !pause.is_zero() {
            self.round = None;
            self.tried.clear();
        }
    }

    pub(super) fn note_failed_trial(&mut self, key: &K)
    where
        K: Eq + Clone,
    {
        if !self.tried.contains(key) {
            self.tried.push(key.clone());
        }
    }

    /// Takes the keys that are compared with the control that is sent now.
    pub(super) fn take_tried(&mut self) -> Vec<K> {
        mem::take(&mut self.tried)
    }

    fn has_succeeded_within(&self, time: Duration, now: Nanos) -> bool {
        self.last_success.is_some_and(|at| now.saturating_duration_since(at) <= time)
    }

    /// Returns the number of fresh keys without the one that a round keeps as its control.
    fn free_keys(&self) -> usize {
        self.fresh.len().saturating_sub(usize::from(self.round.is_some()))
    }

    fn take_fresh(&mut self, now: Nanos, flush: u64) -> Option<Vec<K>> {
        let size = self.options.batch_size.min(self.free_keys());
        let oldest = self.fresh.keys().next().filter(|_| size > 0)?;
        if size < self.options.batch_size && now < oldest.due && flush <= oldest.number {
            return None;
        }

        // The newest key alone is the best probe, because the backlog may consist of bad writes.
        if self.failures_in_row >= OUTAGE_AFTER {
            return Some(vec![self.fresh.pop_last()?.1]);
        }
        Some(iter::from_fn(|| Some(self.fresh.pop_first()?.1)).take(size).collect())
    }

    fn take_suspect(&mut self, now: Nanos) -> Option<K> {
        let entry = self.suspects.first_entry().filter(|entry| entry.key().0 <= now)?;
        let ((_, ticket), key) = entry.remove_entry();
        self.on_trial.remove(&ticket);
        Some(key)
    }

    fn begin_round(&mut self, now: Nanos) {
        // The lengths vary, or a store that accepts every second call could accept only the controls.
        self.rounds = self.rounds.wrapping_add(1);
        let trials_left = self.on_trial.len().min(ROUND_SIZE) + self.rounds % 3;
        self.round = Some(Round { end: now.saturating_add(ROUND_TIME), trials_left });
    }

    fn take_from_round(&mut self, now: Nanos, may_retry: bool) -> Option<(Vec<K>, Origin)> {
        let round = self.round.as_mut()?;
        if now < round.end && may_retry {
            if round.trials_left > 0
                && let Some((ticket, due)) = self.on_trial.pop_first()
            {
                round.trials_left -= 1;
                let key = self.suspects.remove(&(due, ticket))?;
                self.running_trials += 1;
                return Some((vec![key], Origin::Trial));
            }
            if self.running_trials > 0 {
                return None;
            }
        }

        self.round = None;
        Some((vec![self.fresh.pop_last()?.1], Origin::Control))
    }

    fn next_ticket(&mut self) -> u64 {
        self.tickets += 1;
        self.tickets
    }

    /// Returns an exponential backoff, of which half is jitter. No failure means no wait.
    fn backoff(&mut self, failures: u32, longest: Duration) -> Duration {
        let factor = failures.checked_sub(1).map_or(0, |doublings| 2_u32.saturating_pow(doublings));
        let half = self.options.backoff.saturating_mul(factor).min(longest) / 2;
        half.saturating_add(self.random.up_to(half))
    }
}
