//! A bitmap of the strings in an index that the overlay hides, because they were changed or
//! removed. It has one bit per rank, and is shared by all readers of the index.
//!
//! Each reader sees the changes up to its *epoch*, so it must ignore bits that were set later. Each
//! page therefore stores the epoch of the last change that set one of its bits. If that is not
//! later than the reader's epoch, the reader can trust the whole page. Otherwise, it can trust only
//! the clear bits, and must confirm a set bit in its own overlay. Changes copy nothing, and a check
//! reads one cache line.

use std::sync::atomic::{AtomicU64, Ordering};

/// The number of 64-bit words in a page's bitmap. Together with `Page::last`, they fill a cache
/// line.
const WORDS: usize = 7;

const RANKS: u32 = 64 * WORDS as u32;

#[derive(Default)]
#[repr(align(64))]
struct Page {
    bits: [AtomicU64; WORDS],
    last: AtomicU64,
}

pub(crate) struct Shadow {
    pages: Box<[Page]>,
}

impl Shadow {
    pub(crate) fn new(strings: u32) -> Self {
        Self { pages: (0..strings.div_ceil(RANKS)).map(|_| Page::default()).collect() }
    }

    /// Hides a rank from readers of this epoch and later ones.
    ///
    /// Call it before the epoch is published, from one writer at a time, with epochs that never
    /// decrease.
    pub(crate) fn hide(&self, rank: u32, epoch: u64) {
        let Some(page) = self.pages.get((rank / RANKS) as usize) else { return };
        // Store the epoch first, and then set the bit with `Release`. A reader that sees the bit
        // then also sees this epoch or a later one, and can tell if the bit may be too new for it.
        page.last.store(epoch, Ordering::Relaxed);
        page.bits[(rank % RANKS / 64) as usize].fetch_or(1 << (rank % 64), Ordering::Release);
    }

    /// Returns whether a rank is hidden from readers of `epoch`. If the rank's bit may have been
    /// set after that epoch, `is_changed` decides by looking the string up in the reader's overlay.
    #[inline]
    pub(crate) fn hides(&self, rank: u32, epoch: u64, is_changed: impl FnOnce() -> bool) -> bool {
        let Some(page) = self.pages.get((rank / RANKS) as usize) else { return false };
        let bits = page.bits[(rank % RANKS / 64) as usize].load(Ordering::Acquire);
        bits >> (rank % 64) & 1 == 1 && (page.last.load(Ordering::Relaxed) <= epoch || is_changed())
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&*self.pages)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn readers_see_changes_up_to_their_epoch() {
        for strings in [1, 64, 447, 448, 449, 100_000] {
            let shadow = Shadow::new(strings);
            let mut hidden = BTreeMap::new();
            for change in 1..=200 {
                let rank = (change * 2_654_435_761 % u64::from(strings)) as u32;
                if hidden.contains_key(&rank) {
                    continue;
                }
                hidden.insert(rank, change);
                shadow.hide(rank, change);
            }
            for state in [0, 1, 50, 199, 200] {
                for rank in (0..strings).step_by(strings.div_ceil(1000) as usize) {
                    let expected = hidden.get(&rank).is_some_and(|&change| change <= state);
                    let found = shadow.hides(rank, state, || {
                        assert!(hidden.contains_key(&rank), "asked about a clear bit");
                        expected
                    });
                    assert_eq!(found, expected, "{rank} of {strings} in state {state}");
                }
                assert!(!shadow.hides(u32::MAX, state, || true));
            }
        }
    }
}
