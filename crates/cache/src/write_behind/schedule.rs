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

use std::collections::BTreeMap;
use std::iter;
use std::time::Duration;

use voussoir_core::Nanos;
use voussoir_core::internal::Random;

use super::blame::Witness;
use super::builder::Options;
use super::pending::Position;

/// The search for bad writes in a batch causes shorter runs of failures, and must not pause the other writes.
const OUTAGE_AFTER: u32 = 16;

/// The longest pause between probes, so that writes resume soon after an outage.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// For this time, a success shows that the store works.
const WITNESS_FOR: Duration = Duration::from_millis(100);

/// The suspects that are tried right after a success, to give them a strike or to clear them.
const TRIALS: u32 = 8;

/// Small halves isolate a bad write soonest, and large ones get the most writes through.
const TURNS: [Turn; 4] = [Turn::Fresh, Turn::SmallestHalf, Turn::Suspect, Turn::LargestHalf];

#[derive(Clone, Copy)]
enum Turn {
    Fresh,
    SmallestHalf,
    Suspect,
    LargestHalf,
}

/// Where the keys of a batch have waited.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Origin {
    Fresh,
    Half,
    Suspect,
    /// A suspect that is tried before the end of its backoff.
    Trial,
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
    last_success: Option<Success>,
    failures_in_row: u32,
    /// Whether a batch of fresh keys has failed since the last success.
    has_fresh_failure: bool,
    paused_until: Nanos,
    random: Random,
}

struct Success {
    at: Nanos,
    /// Suspects with a later ticket have failed since.
    ticket: u64,
    trials_left: u32,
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
        [1, self.options.batch_size].contains(&self.fresh.len())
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
    pub(super) fn take(&mut self, now: Nanos, flush: u64) -> Option<(Vec<K>, Origin)> {
        if now < self.paused_until {
            return None;
        }
        if let Some(key) = self.take_trial(now) {
            return Some((vec![key], Origin::Trial));
        }

        (0..TURNS.len()).find_map(|_| {
            self.turn = (self.turn + 1) % TURNS.len();
            match TURNS[self.turn] {
                Turn::Fresh => Some((self.take_fresh(now, flush)?, Origin::Fresh)),
                Turn::SmallestHalf => Some((self.halves.pop_first()?.1, Origin::Half)),
                Turn::LargestHalf => Some((self.halves.pop_last()?.1, Origin::Half)),
                Turn::Suspect => Some((vec![self.take_suspect(now)?], Origin::Suspect)),
            }
        })
    }

    /// Returns when to call [`Self::take`] again after it has returned nothing.
    pub(super) fn next_due(&self, now: Nanos) -> Option<Nanos> {
        if now < self.paused_until {
            return Some(self.paused_until);
        }
        let fresh = self.fresh.keys().next().map(|position| position.due);
        let suspect = self.suspects.keys().next().map(|&(due, _)| due);
        fresh.into_iter().chain(suspect).min()
    }

    /// Returns the success that shows that the store works at this moment.
    pub(super) fn witness(&self, now: Nanos) -> Option<Witness> {
        let success = self.last_success.as_ref()?;
        (now.saturating_duration_since(success.at) <= WITNESS_FOR)
            .then_some(Witness(success.ticket))
    }

    /// Returns whether new writes fail too, and nothing has succeeded since.
    pub(super) fn may_be_down(&self) -> bool {
        self.has_fresh_failure
    }

    pub(super) fn note_success(&mut self, now: Nanos) {
        let ticket = self.next_ticket();
        self.last_success = Some(Success { at: now, ticket, trials_left: TRIALS });
        self.failures_in_row = 0;
        self.has_fresh_failure = false;
        self.paused_until = now;
    }

    pub(super) fn note_failure(&mut self, origin: Origin, now: Nanos) {
        if origin == Origin::Trial {
            return;
        }
        self.failures_in_row = self.failures_in_row.saturating_add(1);
        self.has_fresh_failure |= origin == Origin::Fresh;

        let probes = self.failures_in_row.saturating_sub(OUTAGE_AFTER);
        let pause = self.backoff(probes, self.options.max_backoff.min(MAX_PAUSE));
        self.paused_until = now.saturating_add(pause);
    }

    fn take_fresh(&mut self, now: Nanos, flush: u64) -> Option<Vec<K>> {
        let size = self.options.batch_size;
        let oldest = self.fresh.keys().next()?;
        let is_due = self.fresh.len() >= size || oldest.due <= now || oldest.number < flush;
        is_due.then(|| iter::from_fn(|| Some(self.fresh.pop_first()?.1)).take(size).collect())
    }

    fn take_suspect(&mut self, now: Nanos) -> Option<K> {
        let entry = self.suspects.first_entry().filter(|entry| entry.key().0 <= now)?;
        let ((_, ticket), key) = entry.remove_entry();
        self.on_trial.remove(&ticket);
        Some(key)
    }

    fn take_trial(&mut self, now: Nanos) -> Option<K> {
        self.witness(now)?;
        let success = self.last_success.as_mut().filter(|success| success.trials_left > 0)?;
        let entry = self.on_trial.first_entry().filter(|entry| *entry.key() < success.ticket)?;
        success.trials_left -= 1;

        let (ticket, due) = entry.remove_entry();
        self.suspects.remove(&(due, ticket))
    }

    fn next_ticket(&mut self) -> u64 {
        self.tickets += 1;
        self.tickets
    }

    /// Returns a wait that doubles with each failure, and of which half is random. No failure means no wait.
    fn backoff(&mut self, failures: u32, longest: Duration) -> Duration {
        let factor = failures.checked_sub(1).map_or(0, |doublings| 2_u32.saturating_pow(doublings));
        let half = self.options.backoff.saturating_mul(factor).min(longest) / 2;
        half.saturating_add(self.random.up_to(half))
    }
}
