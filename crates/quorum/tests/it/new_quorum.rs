//! Follows the steps on the page of `Quorum` for changing R or W in a store that has data, and
//! checks that reads can miss writes if a step is left out.

use voussoir_quorum::{Quorum, ReadMode, ReadOp, ReadStep, ReplicaSet, WriteOp};

/// A change from one pair of R and W to another.
#[derive(Clone, Copy, Debug)]
struct Change {
    replicas: u8,
    old: (u8, u8),
    new: (u8, u8),
}

impl Change {
    /// Returns the old quorum, the one in which numbers have only been raised, and the new one.
    fn quorums(self) -> [Quorum; 3] {
        let raised = (self.old.0.max(self.new.0), self.old.1.max(self.new.1));
        [self.old, raised, self.new].map(|(r, w)| Quorum::nrw(self.replicas, r, w).unwrap())
    }

    fn lowers_r(self) -> bool {
        self.new.0 < self.old.0
    }
}

/// Returns every change between two valid quorums of up to five replicas.
fn changes() -> Vec<Change> {
    let mut changes = Vec::new();
    for replicas in 1..=5 {
        let pairs = (1..=replicas).flat_map(|r| (replicas + 1 - r..=replicas).map(move |w| (r, w)));
        for old in pairs.clone() {
            changes.extend(pairs.clone().map(|new| Change { replicas, old, new }));
        }
    }
    changes
}

/// A store that has one key for each set of replicas that could have acknowledged a write.
struct Store {
    all: ReplicaSet,
    /// For each key, the replicas that have its value.
    keys: Vec<ReplicaSet>,
    has_missed_a_write: bool,
}

impl Store {
    fn new(replicas: u8) -> Self {
        Self { all: ReplicaSet::first(replicas), keys: Vec::new(), has_missed_a_write: false }
    }

    /// Plays a rolling deploy, during which some processes use each of the two quorums.
    fn deploy(&mut self, from: &Quorum, to: &Quorum) {
        self.write(from);
        self.write(to);
        self.read(from);
        self.read(to);
    }

    fn write(&mut self, quorum: &Quorum) {
        let write = WriteOp::new(quorum);
        let sets = (0..=self.all.to_bits()).map(ReplicaSet::from_bits);
        self.keys.extend(sets.filter(|&acked| write.rule().is_met(acked)));
    }

    /// Tries to read each key from only the replicas that lack it.
    fn read(&mut self, quorum: &Quorum) {
        for &holders in &self.keys {
            let mut read = ReadOp::<u64>::new(quorum, ReadMode::Fast).unwrap();
            self.has_missed_a_write |= matches!(read.start(self.all - holders), ReadStep::Send(_));
        }
    }

    fn repair(&mut self) {
        self.keys.fill(self.all);
    }
}

#[test]
fn reads_see_writes_if_a_quorum_changes_in_steps() {
    for change in changes() {
        let [old, raised, new] = change.quorums();
        let mut store = Store::new(change.replicas);

        store.deploy(&old, &raised);
        if change.lowers_r() {
            store.repair();
        }
        store.deploy(&raised, &new);

        assert!(!store.has_missed_a_write, "{change:?}");
    }
}

#[test]
fn reads_can_miss_writes_if_r_and_w_change_together() {
    for new in [(1, 3), (3, 1)] {
        let [old, _, new] = Change { replicas: 3, old: (2, 2), new }.quorums();
        let mut store = Store::new(3);

        store.deploy(&old, &new);

        assert!(store.has_missed_a_write, "{new:?}");
    }
}

#[test]
fn reads_can_miss_writes_if_r_is_lowered_without_a_repair() {
    let [old, raised, new] = Change { replicas: 3, old: (2, 2), new: (1, 3) }.quorums();
    let mut store = Store::new(3);

    store.deploy(&old, &raised);
    store.deploy(&raised, &new);

    assert!(store.has_missed_a_write);
}
