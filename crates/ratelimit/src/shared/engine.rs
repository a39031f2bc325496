use alloc::boxed::Box;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use voussoir_core::ConfigError;
use voussoir_core::internal::ReadClock;

use super::local::{AnyClock, LocalLimit, StoreClock, WhenDown};
use super::prepaid::{Lease, Prepaid};
use super::store::{LimitStore, StoreEntry};
use super::stored_limit::StoredLimit;
use crate::decision::Decision;

/// What [`SharedLimiter`](super::SharedLimiter) and [`SharedRules`](super::SharedRules) have in common:
/// the store, and what this process remembers of it.
pub(super) struct Engine<S> {
    store: S,
    limits: Box<[LocalLimit]>,
    prepaid: Option<Prepaid>,
    clock: StoreClock,
    /// Whether the store did not answer the last question.
    is_down: AtomicBool,
    /// How many keys this process has reset.
    resets: AtomicUsize,
}

/// A limit under which a request is counted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    /// The index of the limit.
    pub(super) limit: usize,
    /// The hash by which this process remembers the key.
    pub(super) hash: u64,
}

impl<S: LimitStore> Engine<S> {
    pub(super) fn new(
        store: S,
        limits: impl IntoIterator<Item = (StoredLimit, WhenDown)>,
        max_keys: usize,
        prepaid: Option<(u32, u32)>,
        clock: AnyClock,
    ) -> Result<Self, ConfigError> {
        if max_keys == 0 {
            return Err(ConfigError::new("max_remembered_keys", max_keys, "1 or more"));
        }
        let clock = StoreClock::new(clock);
        let mut limits: Vec<_> = limits.into_iter().collect();
        let prepaid = match prepaid {
            Some((nodes, tokens)) => Some(Prepaid::new(&mut limits, nodes, tokens, max_keys)?),
            None => None,
        };
        let limits = limits
            .into_iter()
            .map(|(limit, when_down)| LocalLimit::new(limit, when_down, max_keys, &clock));
        let limits = limits.collect::<Result<_, _>>()?;
        let (is_down, resets) = (AtomicBool::new(false), AtomicUsize::new(0));
        Ok(Self { store, limits, prepaid, clock, is_down, resets })
    }

    pub(super) fn limits(&self) -> &[LocalLimit] {
        &self.limits
    }

    /// Decides without the store, if this process knows enough. [`Decision::limit_index`] is the index
    /// in `targets`.
    pub(super) fn decide_at_once(&self, targets: &[Target], n: u32) -> Option<Decision> {
        if let (Some(prepaid), [target]) = (&self.prepaid, targets)
            && prepaid.spend(target.hash, n, self.clock.now())
        {
            return Some(self.limits[target.limit].prepaid_decision(target.hash));
        }
        let is_down = self.is_down.load(Ordering::Relaxed);
        let needs_store = targets.iter().any(|target| !self.limits[target.limit].is_stateless());
        let each = targets.iter().enumerate().filter_map(|(index, target)| {
            let decision = self.limits[target.limit].remembered(target.hash, n);
            let decision = decision.with_limit_index(index as u16);
            let is_denied = !decision.is_allowed() && !decision.is_clock_behind() && !is_down;
            if decision.exceeds_capacity() || !needs_store {
                return Some(decision);
            }
            is_denied.then_some(decision)
        });
        each.reduce(Decision::stricter)
    }

    /// Asks the store, or decides alone if it does not answer.
    pub(super) async fn check(
        &self,
        targets: &[Target],
        entries: &[StoreEntry],
        n: u32,
    ) -> Decision {
        let alone = || self.decide_alone(targets, n);
        let lease = match (&self.prepaid, targets) {
            (Some(prepaid), [target]) => prepaid.begin(target.hash, n, self.clock.now()),
            _ => None,
        };
        let Some(lease) = lease else {
            return self.ask(targets, entries, n, None).await.unwrap_or_else(alone);
        };
        let Some(decision) = self.ask(targets, entries, lease.tokens(), Some(&lease)).await else {
            return alone();
        };
        if decision.is_allowed() {
            return decision;
        }
        // There are fewer tokens than a lease needs, but perhaps enough for this request.
        drop(lease);
        match self.decide_at_once(targets, n) {
            Some(denied) => denied,
            None => self.ask(targets, entries, n, None).await.unwrap_or_else(alone),
        }
    }

    /// Returns `None` if the store does not answer.
    async fn ask(
        &self,
        targets: &[Target],
        entries: &[StoreEntry],
        n: u32,
        lease: Option<&Lease<'_>>,
    ) -> Option<Decision> {
        let sent = self.clock.local_now();
        let resets = self.resets.load(Ordering::Relaxed);
        let Ok(mut reply) = self.store.check(entries, n).await else {
            self.is_down.store(true, Ordering::Relaxed);
            return None;
        };
        self.clock.learn(sent, reply.now);
        if self.is_down.swap(false, Ordering::Relaxed) {
            // The store may have lost the requests for which it denied these keys.
            self.limits.iter().for_each(LocalLimit::forget_all);
        }
        let decision = reply.decide(entries, n);
        for (target, state) in targets.iter().zip(reply.states) {
            // The state may be from before a reset.
            let is_valid = || self.resets.load(Ordering::Relaxed) == resets;
            self.limits[target.limit].remember(target.hash, state, is_valid);
        }
        if let (Some(lease), true) = (lease, decision.is_allowed()) {
            lease.keep(reply.now, decision.reset_after());
        }
        Some(decision)
    }

    fn decide_alone(&self, targets: &[Target], n: u32) -> Decision {
        let decide = |count| {
            let limit =
                |target: &Target| self.limits[target.limit].decide_alone(target.hash, n, count);
            Decision::strictest(targets.iter().map(limit))
        };
        let decision = decide(false);
        if decision.is_allowed() { decide(true) } else { decision }
    }

    pub(super) async fn reset(
        &self,
        targets: &[Target],
        entries: &[StoreEntry],
    ) -> Result<(), S::Error> {
        let result = self.store.reset(entries).await;
        self.resets.fetch_add(1, Ordering::Relaxed);
        for target in targets {
            self.limits[target.limit].forget(target.hash);
            if let Some(prepaid) = &self.prepaid {
                prepaid.forget(target.hash);
            }
        }
        result
    }
}
