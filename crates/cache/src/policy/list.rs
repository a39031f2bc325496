//! Doubly linked lists through the entries themselves: 8 bytes of links per entry.

/// Marks the end of a list. A slab holds fewer than 2^31 entries.
pub(crate) const NIL: u32 = u32::MAX;

/// The list of its policy that an entry is in. The few values leave the compiler room to encode a
/// free slot of the slab.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Region {
    /// The only list, the window of `Adaptive`, or the small queue of `S3Fifo`.
    First,
    /// The probation segment of `Adaptive`, or the main queue of `S3Fifo`.
    Second,
    /// The protected segment of `Adaptive`.
    Third,
    /// No list: the entry is pinned.
    Pinned,
}

impl Region {
    /// Encodes the region for `recall`.
    pub(crate) const fn code(self) -> u8 {
        self as u8
    }

    /// Decodes a region. Unknown codes become the first region.
    pub(crate) const fn from_code(code: u8) -> Self {
        match code {
            1 => Self::Second,
            2 => Self::Third,
            _ => Self::First,
        }
    }
}

/// The bits of `heat` that count requests in `Adaptive`.
const COUNT: u8 = 0x0F;

/// The bit of `heat` that says that the sketch of `Adaptive` has a lower count.
const UNSAVED: u8 = 0x10;

/// A use in the upper two bits of `heat`, which count the uses since `Adaptive` last moved the entry.
const USE: u8 = 0x40;

/// The state of an entry in its policy: 8 bytes, stored beside the key and value.
#[derive(Debug)]
pub(crate) struct Mark {
    /// 32 bits of the key's hash. The index, the ghost, and the sketch need no more, so neither
    /// growth nor eviction calls the key's `Hash`.
    pub(crate) hash: u32,
    /// The list that the entry is in.
    pub(crate) region: Region,
    /// How often the entry was used, as far as the policy counts.
    pub(crate) heat: u8,
    /// The bucket of `Lfu`, or the age of the sketch at the last use in `Adaptive`.
    pub(crate) bucket: u8,
    /// The version of the cache in which the entry was inserted.
    pub(crate) version: u8,
}

/// The neighbors of an entry in its list. They are in an array of their own, so that relinking an
/// entry does not load the neighbors' keys and values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    /// The neighbor that was used more recently, or the entry's index in the row of `Random`.
    pub(crate) prev: u32,
    /// The neighbor that was used less recently.
    pub(crate) next: u32,
}

impl Link {
    /// The links of an entry that is in no list.
    pub(crate) const NONE: Self = Self { prev: NIL, next: NIL };
}

impl Mark {
    /// Makes the mark of an entry that was never used.
    pub(crate) const fn new(hash: u32, version: u8) -> Self {
        Self { hash, region: Region::First, heat: 0, bucket: 0, version }
    }

    /// Records a use in `Adaptive`. Writes nothing after the third since the entry was last moved: a
    /// processor that need not wait for such a write starts the next request earlier.
    #[inline]
    pub(crate) const fn touch(&mut self) {
        if self.heat < 3 * USE {
            self.heat += USE;
        }
    }

    /// Returns whether the entry was used since `Adaptive` last moved it.
    #[inline]
    pub(crate) const fn used(&self) -> bool {
        self.heat >= USE
    }

    /// Returns the number of requests for an entry of `Adaptive`, up to 15. Earlier ones count half for
    /// each time that the sketch has been halved since.
    #[inline]
    pub(crate) fn count(&self, age: u8) -> u8 {
        ((self.aged(age) & COUNT) + self.heat / USE).min(COUNT)
    }

    /// Returns `heat` as [`recall`](Self::recall) expects it.
    #[inline]
    pub(crate) fn aged(&self, age: u8) -> u8 {
        self.heat & (3 * USE) | (self.heat & COUNT) >> age.wrapping_sub(self.bucket).min(7)
    }

    /// Restores the state of an entry that the sketch does not know.
    pub(crate) const fn recall(&mut self, heat: u8, age: u8) {
        self.heat = heat | UNSAVED;
        self.bucket = age;
    }

    /// Sets the [count](Self::count) that the sketch has.
    #[inline]
    pub(crate) const fn set_count(&mut self, count: u8, age: u8) {
        self.heat = count;
        self.bucket = age;
    }

    /// Adds the latest uses to the count, and forgets that they are the latest.
    #[inline]
    pub(crate) fn settle(&mut self, age: u8) {
        if self.used() {
            self.heat = self.count(age) | UNSAVED;
            self.bucket = age;
        }
    }

    /// Returns whether the sketch must learn the count when the entry leaves.
    #[inline]
    pub(crate) const fn is_unsaved(&self) -> bool {
        self.heat >= UNSAVED
    }

    /// Counts a use, up to `max`. Writes nothing beyond that, so that the cache line of a hot entry
    /// stays shared between processors.
    #[inline]
    pub(crate) fn warm(&mut self, max: u8) {
        if self.heat < max {
            self.heat += 1;
        }
    }
}

/// Storage for the marks and links of entries.
pub(crate) trait Links {
    /// Returns the mark of a taken slot.
    fn mark(&self, slot: u32) -> &Mark;
    /// Returns the mark of a taken slot.
    fn mark_mut(&mut self, slot: u32) -> &mut Mark;
    /// Returns the links of a taken slot.
    fn link(&self, slot: u32) -> &Link;
    /// Returns the links of a taken slot.
    fn link_mut(&mut self, slot: u32) -> &mut Link;
    /// Prefetches a slot that will be read soon.
    fn prefetch(&self, slot: u32);
    /// Returns the weight of a taken slot.
    fn weight(&self, slot: u32) -> u64;
}

/// A list of entries and their total weight. The front holds the most recently used entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct List {
    head: u32,
    tail: u32,
    weight: u64,
}

impl List {
    /// Makes an empty list.
    pub(crate) const fn new() -> Self {
        Self { head: NIL, tail: NIL, weight: 0 }
    }

    /// Returns the total weight.
    #[inline]
    pub(crate) const fn weight(&self) -> u64 {
        self.weight
    }

    /// Returns the last entry.
    #[inline]
    pub(crate) fn tail(&self) -> Option<u32> {
        (self.tail != NIL).then_some(self.tail)
    }

    /// Returns whether the list is empty.
    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.head == NIL
    }

    /// Adds an entry to the front.
    #[inline]
    pub(crate) fn push_front<L: Links>(&mut self, links: &mut L, slot: u32) {
        self.weight += links.weight(slot);
        if self.head == NIL {
            self.tail = slot;
        }
        self.attach(links, slot);
    }

    /// Removes an entry.
    #[inline]
    pub(crate) fn unlink<L: Links>(&mut self, links: &mut L, slot: u32) {
        self.weight = self.weight.saturating_sub(links.weight(slot));
        self.detach(links, slot);
        self.prefetch(links);
    }

    /// Prefetches the last entry but one: the next eviction reads the last one, which was prefetched
    /// when it was the last but one.
    #[inline]
    fn prefetch<L: Links>(&self, links: &L) {
        if self.tail != NIL {
            let next = links.link(self.tail).prev;
            if next != NIL {
                links.prefetch(next);
            }
        }
    }

    #[inline]
    fn attach<L: Links>(&mut self, links: &mut L, slot: u32) {
        let head = core::mem::replace(&mut self.head, slot);
        *links.link_mut(slot) = Link { prev: NIL, next: head };
        if head != NIL {
            links.link_mut(head).prev = slot;
        }
    }

    #[inline]
    fn detach<L: Links>(&mut self, links: &mut L, slot: u32) {
        // Two loads: one load of both fields would stall on the two stores that wrote them.
        let prev = links.link(slot).prev;
        let next = links.link(slot).next;
        match prev {
            NIL => self.head = next,
            _ => links.link_mut(prev).next = next,
        }
        match next {
            NIL => self.tail = prev,
            _ => links.link_mut(next).prev = prev,
        }
    }

    /// Moves the last entry to the front.
    #[inline]
    pub(crate) fn tail_to_front<L: Links>(&mut self, links: &mut L) {
        if self.tail != NIL {
            self.move_to_front(links, self.tail);
            self.prefetch(links);
        }
    }

    /// Moves an entry of this list to the front.
    #[inline]
    pub(crate) fn move_to_front<L: Links>(&mut self, links: &mut L, slot: u32) {
        if self.head != slot {
            self.detach(links, slot);
            self.attach(links, slot);
        }
    }

    /// Updates the total after the weight of an entry changed.
    pub(crate) fn reweigh(&mut self, old: u64, new: u64) {
        self.weight = self.weight.saturating_sub(old).saturating_add(new);
    }

    /// Calls `visit` for each entry, from the front to the end.
    pub(crate) fn visit<L: Links>(&self, links: &L, visit: &mut dyn FnMut(u32)) {
        let mut at = self.head;
        while at != NIL {
            visit(at);
            at = links.link(at).next;
        }
    }
}
