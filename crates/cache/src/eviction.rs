//! Which entry a full shard evicts. LRU, FIFO, and random eviction need one list and a few lines here. The other
//! policies have their own files.

mod ghost;
mod lfu;
mod s3_fifo;
mod sketch;
mod tiny_lfu;

use voussoir_core::internal::Random;

use self::lfu::Lfu;
use self::s3_fifo::S3Fifo;
use self::tiny_lfu::TinyLfu;
use crate::list::{Lists, Rank};

/// The eviction policy: which entries a full cache evicts. The crate page compares the hit ratios.
///
/// In configuration files, the names are `s3_fifo`, `tiny_lfu`, `lru`, `lfu`, `fifo`, and `random`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
#[doc(alias = "EvictionPolicy", alias = "eviction policy")]
pub enum Eviction {
    /// S3-FIFO: evicts new entries soon unless they are used again, so scans do not displace popular entries.
    #[default]
    S3Fifo,
    /// W-TinyLFU: keeps a new entry only if its key is requested more often than that of an old one.
    TinyLfu,
    /// Evicts the least recently used entry. A single large scan replaces all entries.
    Lru,
    /// Evicts the least frequently used entry. Older uses count less.
    Lfu,
    /// Evicts the value that was stored first.
    Fifo,
    /// Evicts a random entry.
    Random,
}

/// The state of the policy of one shard.
pub(crate) enum Evictor {
    S3Fifo(S3Fifo),
    TinyLfu(TinyLfu),
    Lru,
    Lfu(Lfu),
    Fifo,
    Random(Random),
}

impl Evictor {
    pub(crate) fn new(policy: Eviction, capacity: u64) -> Self {
        match policy {
            Eviction::S3Fifo => Self::S3Fifo(S3Fifo::new(capacity)),
            Eviction::TinyLfu => Self::TinyLfu(TinyLfu::new(capacity)),
            Eviction::Lru => Self::Lru,
            Eviction::Lfu => Self::Lfu(Lfu::default()),
            Eviction::Fifo => Self::Fifo,
            Eviction::Random => Self::Random(Random::from_entropy()),
        }
    }

    /// Returns how many lists the policy needs.
    pub(crate) fn lists(&self) -> u8 {
        match self {
            Self::S3Fifo(_) => s3_fifo::LISTS,
            Self::TinyLfu(_) => tiny_lfu::LISTS,
            Self::Lfu(_) => lfu::LISTS,
            Self::Lru | Self::Fifo | Self::Random(_) => 1,
        }
    }

    /// Returns the rank of a new entry, for which the shard has capacity.
    pub(crate) fn admit<T>(&mut self, lists: &mut Lists<T>, hash: u32, weight: u64) -> Rank {
        match self {
            Self::S3Fifo(policy) => policy.admit(hash),
            Self::TinyLfu(policy) => policy.admit(lists, hash, weight),
            Self::Lfu(policy) => policy.admit(),
            Self::Lru | Self::Fifo | Self::Random(_) => Rank::default(),
        }
    }

    #[inline]
    pub(crate) fn hit<T>(&mut self, lists: &mut Lists<T>, slot: usize) {
        // The default policy needs only a few instructions, which the code of the others would keep from being inlined.
        if let Self::S3Fifo(_) = self {
            S3Fifo::hit(lists, slot);
        } else {
            self.hit_any(lists, slot);
        }
    }

    #[inline(never)]
    fn hit_any<T>(&mut self, lists: &mut Lists<T>, slot: usize) {
        match self {
            Self::S3Fifo(_) => S3Fifo::hit(lists, slot),
            Self::TinyLfu(policy) => policy.hit(lists, slot),
            Self::Lfu(policy) => policy.hit(lists, slot),
            Self::Lru => lists.move_to(slot, 0),
            Self::Fifo | Self::Random(_) => {}
        }
    }

    /// Chooses the slot that the shard must remove for a new entry of `weight`. Returns `None` if the shard is empty.
    pub(crate) fn victim<T>(&mut self, lists: &mut Lists<T>, weight: u64) -> Option<usize> {
        match self {
            Self::S3Fifo(policy) => policy.victim(lists),
            Self::TinyLfu(policy) => policy.victim(lists, weight),
            Self::Lfu(policy) => policy.victim(lists),
            Self::Lru | Self::Fifo => lists.oldest(0),
            Self::Random(random) => {
                (lists.len() > 0).then(|| random.below(lists.len() as u32) as usize)
            }
        }
    }

    /// Releases the memory for the history of keys.
    pub(crate) fn forget_keys(&mut self) {
        match self {
            Self::S3Fifo(policy) => policy.ghost = ghost::Ghost::default(),
            Self::TinyLfu(policy) => policy.sketch = sketch::Sketch::new(),
            _ => {}
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            Self::S3Fifo(policy) => policy.ghost.memory_bytes(),
            Self::TinyLfu(policy) => policy.sketch.memory_bytes(),
            _ => 0,
        }
    }
}
