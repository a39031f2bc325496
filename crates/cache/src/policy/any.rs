use super::EvictionPolicy;
use super::adaptive::Adaptive;
use super::evict::{Evict, Setup};
use super::fifo::Fifo;
use super::lfu::Lfu;
use super::list::Links;
use super::lru::Lru;
use super::random::Random;
use super::s3fifo::S3Fifo;

/// One of the policies, chosen at run time.
#[derive(Debug)]
pub(crate) enum AnyPolicy {
    Adaptive(Adaptive),
    Lru(Lru),
    Lfu(Lfu),
    Fifo(Fifo),
    S3Fifo(S3Fifo),
    Random(Random),
}

/// The effect of a hit. Simple policies need not be called for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnHit {
    Nothing,
    /// Counts the uses of the entry, up to this number.
    Count(u8),
    /// [Touches](super::list::Mark::touch) the entry, and tells the policy.
    Touch,
    Policy,
}

impl OnHit {
    pub(crate) const fn of(policy: EvictionPolicy) -> Self {
        match policy {
            EvictionPolicy::Fifo | EvictionPolicy::Random => Self::Nothing,
            EvictionPolicy::S3Fifo => Self::Count(super::s3fifo::MAX_USES),
            EvictionPolicy::Adaptive => Self::Touch,
            EvictionPolicy::Lru | EvictionPolicy::Lfu => Self::Policy,
        }
    }
}

macro_rules! each {
    ($any:expr, $policy:ident => $call:expr) => {
        match $any {
            AnyPolicy::Adaptive($policy) => $call,
            AnyPolicy::Lru($policy) => $call,
            AnyPolicy::Lfu($policy) => $call,
            AnyPolicy::Fifo($policy) => $call,
            AnyPolicy::S3Fifo($policy) => $call,
            AnyPolicy::Random($policy) => $call,
        }
    };
}

impl AnyPolicy {
    pub(crate) fn new(policy: EvictionPolicy, setup: &Setup) -> Self {
        match policy {
            EvictionPolicy::Adaptive => Self::Adaptive(Adaptive::new(setup)),
            EvictionPolicy::Lru => Self::Lru(Lru::new(setup)),
            EvictionPolicy::Lfu => Self::Lfu(Lfu::new(setup)),
            EvictionPolicy::Fifo => Self::Fifo(Fifo::new(setup)),
            EvictionPolicy::S3Fifo => Self::S3Fifo(S3Fifo::new(setup)),
            EvictionPolicy::Random => Self::Random(Random::new(setup)),
        }
    }

    pub(crate) const fn kind(&self) -> EvictionPolicy {
        match self {
            Self::Adaptive(_) => EvictionPolicy::Adaptive,
            Self::Lru(_) => EvictionPolicy::Lru,
            Self::Lfu(_) => EvictionPolicy::Lfu,
            Self::Fifo(_) => EvictionPolicy::Fifo,
            Self::S3Fifo(_) => EvictionPolicy::S3Fifo,
            Self::Random(_) => EvictionPolicy::Random,
        }
    }

    pub(crate) fn resize(&mut self, capacity: u64) {
        each!(self, policy => policy.resize(capacity));
    }

    pub(crate) fn entries(&mut self, entries: u64) {
        each!(self, policy => policy.entries(entries));
    }

    pub(crate) fn hit<L: Links>(&mut self, links: &mut L, slot: u32) {
        each!(self, policy => policy.hit(links, slot));
    }

    /// Records a hit of an entry that was [touched](OnHit::Touch).
    #[inline]
    pub(crate) fn count_hit(&mut self, hash: u32) {
        if let Self::Adaptive(policy) = self {
            policy.count_hit(hash);
        }
    }

    #[inline]
    pub(crate) fn missed(&self, hash: u32) {
        if let Self::Adaptive(policy) = self {
            policy.missed(hash);
        }
    }

    #[inline]
    pub(crate) fn admit<L: Links>(&mut self, links: &mut L, slot: u32) {
        each!(self, policy => policy.admit(links, slot));
    }

    /// Chooses and removes an entry to make room for a new one that weighs `incoming`.
    #[inline]
    pub(crate) fn evict<L: Links>(&mut self, links: &mut L, incoming: u64) -> Option<u32> {
        each!(self, policy => {
            let slot = policy.victim(links, incoming)?;
            policy.evicted(links, slot);
            Some(slot)
        })
    }

    #[inline]
    pub(crate) fn removed<L: Links>(&mut self, links: &mut L, slot: u32) {
        each!(self, policy => policy.removed(links, slot));
    }

    pub(crate) fn reweighed<L: Links>(&mut self, links: &mut L, slot: u32, old: u64, new: u64) {
        each!(self, policy => policy.reweighed(links, slot, old, new));
    }

    pub(crate) fn visit<L: Links>(&self, links: &L, visit: &mut dyn FnMut(u32)) {
        each!(self, policy => policy.visit(links, visit));
    }

    pub(crate) fn heat<L: Links>(&self, links: &L, slot: u32) -> (u8, u8) {
        each!(self, policy => policy.heat(links, slot))
    }

    pub(crate) fn region<L: Links>(&self, links: &L, slot: u32) -> u8 {
        each!(self, policy => policy.region(links, slot))
    }

    pub(crate) fn recall<L: Links>(&mut self, links: &mut L, slot: u32, region: u8, heat: u8) {
        each!(self, policy => policy.recall(links, slot, region, heat));
    }

    pub(crate) fn shrink(&mut self, entries: u64) {
        each!(self, policy => policy.shrink(entries));
    }

    pub(crate) fn bytes(&self) -> usize {
        each!(self, policy => policy.bytes())
    }
}
