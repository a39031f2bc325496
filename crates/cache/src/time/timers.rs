//! When entries expire: arrays beside the slab, allocated when the first entry has a lifetime.

use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;

use voussoir_core::Nanos;

use super::wheel::{Wheel, WheelLink};

/// The largest difference between two readings that is taken for a delayed thread. If the clock goes
/// back further, it was set, and the cache follows it.
const MAX_SKEW: u64 = 60_000_000_000;

/// How long an entry lives.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lifetime {
    /// When the entry is gone, including the time in which it may be served stale. [`Nanos::MAX`] is
    /// never.
    pub(crate) gone: Nanos,
    /// How long the entry may stay unused. Zero is unlimited.
    pub(crate) idle: Duration,
    /// When the entry was last used.
    pub(crate) used: Nanos,
    /// Until when no caller reloads the entry.
    pub(crate) quiet: Nanos,
}

/// The idle limit and the last use of an entry, in nanoseconds: 16 bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Idle {
    /// Zero is unlimited.
    limit: u64,
    used: u64,
}

#[derive(Debug)]
pub(crate) struct Timers {
    /// When entries are gone.
    gone: Vec<Nanos>,
    links: Vec<WheelLink>,
    /// Empty until an entry has an idle limit.
    idle: Vec<Idle>,
    /// Until when entries are not reloaded. Empty until an entry has such a time.
    quiet: Vec<Nanos>,
    wheel: Wheel,
    /// The last time seen. Small steps of the clock backward do not revive an entry.
    latest: AtomicU64,
    /// The longest lifetime of any entry. An entry that seems to live longer was inserted while the
    /// clock was wrong.
    longest: u64,
}

impl Timers {
    pub(crate) fn new(now: Nanos) -> Self {
        Self {
            gone: Vec::new(),
            links: Vec::new(),
            idle: Vec::new(),
            quiet: Vec::new(),
            wheel: Wheel::new(now),
            latest: AtomicU64::new(now.as_nanos()),
            longest: 0,
        }
    }

    /// Returns `now`, or the last time seen if the clock went back a little.
    #[inline]
    pub(crate) fn forward(&self, now: Nanos) -> Nanos {
        let latest = self.latest.load(Ordering::Relaxed);
        if now.as_nanos() < latest && latest - now.as_nanos() <= MAX_SKEW {
            return Nanos::from_nanos(latest);
        }
        self.latest.store(now.as_nanos(), Ordering::Relaxed);
        now
    }

    /// Sets the lifetime of the entry in `slot`, of a slab with `slots` slots.
    pub(crate) fn set(&mut self, slot: u32, slots: u32, now: Nanos, lifetime: Lifetime) {
        let (at, slots) = (slot as usize, slots as usize);
        if self.gone.len() < slots {
            self.gone.resize(slots, Nanos::MAX);
            self.links.resize(slots, WheelLink::NONE);
        }
        self.wheel.remove(&mut self.links, slot);
        self.gone[at] = lifetime.gone;
        let limit = Nanos::from_duration(lifetime.idle).as_nanos();
        let used = lifetime.used.as_nanos();
        Self::put(&mut self.idle, slots, at, limit > 0, Idle { limit, used });
        Self::put(&mut self.quiet, slots, at, lifetime.quiet > now, lifetime.quiet);
        let deadline = self.deadline(slot);
        if deadline < Nanos::MAX {
            let left = deadline.as_nanos().saturating_sub(now.as_nanos());
            // A use gives the entry its whole idle limit again.
            self.longest = self.longest.max(left).max(limit);
            self.wheel.insert(&mut self.links, slot, deadline);
        }
    }

    /// Writes to an array that exists only once a value is needed.
    fn put<T: Clone + Default>(array: &mut Vec<T>, slots: usize, at: usize, needed: bool, to: T) {
        if needed && array.len() < slots {
            array.resize(slots, T::default());
        }
        if let Some(value) = array.get_mut(at) {
            *value = to;
        }
    }

    /// Forgets the entry in `slot`.
    pub(crate) fn clear(&mut self, slot: u32) {
        self.wheel.remove(&mut self.links, slot);
        let at = slot as usize;
        if let Some(gone) = self.gone.get_mut(at) {
            *gone = Nanos::MAX;
        }
        Self::put(&mut self.idle, 0, at, false, Idle::default());
        Self::put(&mut self.quiet, 0, at, false, Nanos::ZERO);
    }

    /// Returns the lifetime of an entry, to move it to another slot.
    pub(crate) fn lifetime(&self, slot: u32) -> Lifetime {
        let at = slot as usize;
        let idle = self.idle.get(at).copied().unwrap_or_default();
        Lifetime {
            gone: self.gone.get(at).copied().unwrap_or(Nanos::MAX),
            idle: Duration::from_nanos(idle.limit),
            used: Nanos::from_nanos(idle.used),
            quiet: self.quiet_until(slot),
        }
    }

    /// Returns when the entry is gone if it stays unused.
    #[inline]
    fn deadline(&self, slot: u32) -> Nanos {
        let gone = self.gone.get(slot as usize).copied().unwrap_or(Nanos::MAX);
        match self.idle.get(slot as usize) {
            Some(idle) if idle.limit > 0 => {
                gone.min(Nanos::from_nanos(idle.used.saturating_add(idle.limit)))
            }
            _ => gone,
        }
    }

    /// Returns whether an entry has ended, `grace` before it is gone. An idle limit has no grace.
    #[inline]
    pub(crate) fn has_ended(&self, slot: u32, now: Nanos, grace: Duration) -> bool {
        let mut end = self.deadline(slot);
        if !grace.is_zero() {
            end = end.min(self.end(slot, grace));
        }
        end < Nanos::MAX && (end <= now || end.as_nanos() - now.as_nanos() > self.longest)
    }

    /// Returns when the time to live of an entry ends.
    pub(crate) fn end(&self, slot: u32, grace: Duration) -> Nanos {
        match self.gone.get(slot as usize) {
            None | Some(&Nanos::MAX) => Nanos::MAX,
            Some(gone) => gone.saturating_sub(grace),
        }
    }

    /// Records a use of an entry.
    #[inline]
    pub(crate) fn touch(&mut self, slot: u32, now: Nanos) {
        if let Some(idle) = self.idle.get_mut(slot as usize) {
            idle.used = now.as_nanos();
        }
    }

    /// Returns until when no caller should reload an entry.
    pub(crate) fn quiet_until(&self, slot: u32) -> Nanos {
        self.quiet.get(slot as usize).copied().unwrap_or(Nanos::ZERO)
    }

    /// Keeps callers from reloading an entry until `until`.
    pub(crate) fn set_quiet(&mut self, slot: u32, until: Nanos) {
        let slots = self.gone.len();
        Self::put(&mut self.quiet, slots, slot as usize, true, until);
    }

    /// Takes up to `budget` entries out of the wheel that may be due, and returns those that are gone.
    pub(crate) fn expire(&mut self, now: Nanos, budget: usize) -> Vec<u32> {
        if self.wheel.elapsed().as_nanos().saturating_sub(now.as_nanos()) > MAX_SKEW {
            self.rewind(now);
        }
        let (mut gone, mut later) = (Vec::new(), Vec::new());
        for _ in 0..budget {
            let Some(slot) = self.wheel.pop(&mut self.links, now) else { break };
            if self.has_ended(slot, now, Duration::ZERO) {
                gone.push(slot);
            } else {
                // Put back only at the end: an entry of the current tick would be taken out again.
                later.push(slot);
            }
        }
        for slot in later {
            let deadline = self.deadline(slot);
            self.wheel.insert(&mut self.links, slot, deadline);
        }
        gone
    }

    /// Rebuilds the wheel after the clock was set back.
    fn rewind(&mut self, now: Nanos) {
        self.wheel = Wheel::new(now);
        self.links.fill(WheelLink::NONE);
        for slot in 0..self.gone.len() as u32 {
            let deadline = self.deadline(slot);
            if deadline < Nanos::MAX {
                let latest = now.saturating_add(Duration::from_nanos(self.longest));
                self.wheel.insert(&mut self.links, slot, deadline.min(latest));
            }
        }
    }

    /// Returns when the next entry may be due: exact if that is within 4 ms, otherwise up to 1/64 early.
    pub(crate) fn next(&self) -> Option<Nanos> {
        let (begins, entries) = self.wheel.next()?;
        let Some(mut at) = entries else { return Some(begins) };
        let mut first = Nanos::MAX;
        while at != crate::policy::list::NIL {
            first = first.min(self.deadline(at));
            at = Wheel::after(&self.links, at);
        }
        Some(first.max(begins))
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.wheel.bytes()
            + self.gone.capacity() * size_of::<Nanos>()
            + self.links.capacity() * size_of::<WheelLink>()
            + self.idle.capacity() * size_of::<Idle>()
            + self.quiet.capacity() * size_of::<Nanos>()
    }
}
