use smallvec::SmallVec;

/// The maximum number of children of an inner node. It is small because changing a shared node
/// clones it, which increments each child's reference count. Those counts are far apart in memory,
/// so a wider node would cost more than an extra level does.
pub(crate) const FAN: usize = 8;

/// A separator: greater than all keys of the child before it, and at most the next child's first.
pub(crate) type Border = SmallVec<u8, 64>;

/// An inner node of the B-tree. It stores the entry count and best weight of each child `N`, so
/// that a search can read them without visiting the child.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inner<N> {
    children: SmallVec<Child<N>, FAN>,
    /// The borders between adjacent children, concatenated. Each is as short as possible.
    bytes: Border,
}

#[derive(Clone, Debug)]
pub(crate) struct Child<N> {
    pub(crate) node: N,
    /// The number of entries in this subtree, including deleted ones.
    pub(crate) count: u32,
    /// Where the separator key before this child ends in the parent's `bytes`. A `u16` is enough,
    /// because a node's seven separators have at most 57,351 bytes.
    end: u16,
    /// Whether the child has live entries. If so, `best` is their greatest weight.
    is_live: bool,
    best: u64,
}

impl<N> Child<N> {
    pub(crate) fn new(node: N, count: u32, best: Option<u64>) -> Self {
        Self { node, count, end: 0, is_live: best.is_some(), best: best.unwrap_or(0) }
    }

    pub(crate) fn best(&self) -> Option<u64> {
        self.is_live.then_some(self.best)
    }

    pub(crate) fn set_best(&mut self, best: Option<u64>) {
        (self.is_live, self.best) = (best.is_some(), best.unwrap_or(0));
    }
}

impl<N: Clone> Inner<N> {
    pub(crate) fn children(&self) -> &[Child<N>] {
        &self.children
    }

    pub(crate) fn child_mut(&mut self, at: usize) -> &mut Child<N> {
        &mut self.children[at]
    }

    fn start(&self, at: usize) -> usize {
        at.checked_sub(1).map_or(0, |before| self.children[before].end.into())
    }

    fn border(&self, at: usize) -> &[u8] {
        &self.bytes[self.start(at)..self.children[at].end.into()]
    }

    /// Returns the index of the last child whose border satisfies `before`, or 0 if there is none.
    /// As with `partition_point`, the borders that satisfy `before` must come first.
    pub(crate) fn partition(&self, before: impl Fn(&[u8]) -> bool) -> usize {
        let mut low = 1;
        let mut high = self.children.len();
        while low < high {
            let middle = usize::midpoint(low, high);
            if before(self.border(middle)) { low = middle + 1 } else { high = middle }
        }
        low - 1
    }

    pub(crate) fn find(&self, key: &[u8]) -> usize {
        self.partition(|border| border <= key)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.children.len() == FAN
    }

    pub(crate) fn insert(&mut self, at: usize, border: &[u8], child: Child<N>) {
        let start = self.start(at);
        self.bytes.insert_from_slice_copy(start, border);
        self.children.insert(at, Child { end: start as u16, ..child });
        for child in &mut self.children[at..] {
            child.end += border.len() as u16;
        }
    }

    pub(crate) fn split(&mut self, middle: usize) -> (Border, Self) {
        let border = Border::from(self.border(middle));
        let start = self.start(middle);
        let end = self.children[middle].end;

        let mut upper = Self {
            bytes: Border::from(&self.bytes[end.into()..]),
            children: self.children.drain(middle..).collect(),
        };
        for child in &mut upper.children {
            child.end -= end;
        }

        self.bytes.truncate(start);
        self.bytes.shrink_to_fit();
        (border, upper)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        if self.bytes.spilled() { self.bytes.capacity() } else { 0 }
    }
}
