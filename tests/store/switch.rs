//! Switching from one ring to the next, as the guide's chapter "Spread keys over nodes" describes
//! it for a store with quorums.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use voussoir::hashring::{HashRange, MigrationPlan, Node, Ring, Transfer};
use voussoir::quorum::Actor;

use crate::mistake::Mistake;
use crate::store::{Entry, Key, Rings, Store, Unavailable};

/// One of the steps in the guide's chapter "Spread keys over nodes". A store with quorums skips
/// step 4.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Step {
    /// Step 1: every process reads and writes with plans that cover both rings.
    UseBothRings,
    /// Step 2: each node deletes what it has in the ranges that it is about to copy.
    Clear,
    /// Step 3: each node copies its ranges.
    Copy,
    /// Step 5: every process uses only the new ring.
    UseNewRing,
    /// Step 6: each node deletes the ranges that it has given up.
    Release,
    /// Undoes step 1: every process uses only the old ring.
    UseOldRing,
}

/// The steps in order. In a store with quorums, step 2 (`Clear`) comes before step 1
/// (`UseBothRings`).
const STEPS: [Step; 5] =
    [Step::Clear, Step::UseBothRings, Step::Copy, Step::UseNewRing, Step::Release];

pub(crate) struct Switch {
    pub(crate) old: Rc<Ring>,
    pub(crate) new: Rc<Ring>,
    /// The nodes that have copied their ranges.
    copied: BTreeSet<String>,
    moves: MigrationPlan,
    /// The current step, followed by the remaining ones.
    steps: VecDeque<Step>,
    /// The nodes that have taken the current step.
    finished: BTreeSet<String>,
}

impl Switch {
    pub(crate) fn begin(store: &mut Store<impl Entry>, new: Ring) -> Self {
        let old = store.rings.current.clone();
        let new = Rc::new(new);
        let moves = old.diff_replicas(&new, store.quorum.replicas().into()).unwrap();
        store.start_servers(new.nodes());

        let mut steps = VecDeque::from(STEPS);
        steps.retain(|&step| !store.makes(Mistake::Skips(step)));
        if store.makes(Mistake::ClearsAfterStep1) {
            steps.swap(0, 1);
        }
        if store.makes(Mistake::RemovesALostNodeAtOnce) && store.has_lost_node_in(&old) {
            steps = [Step::UseNewRing, Step::Copy, Step::Release].into();
        }

        let mut switch =
            Self { old, new, copied: BTreeSet::new(), moves, steps, finished: BTreeSet::new() };
        switch.publish_step(store);
        switch
    }

    /// Returns the current step, or `None` if the switch is over.
    pub(crate) fn step(&self) -> Option<Step> {
        self.steps.front().copied()
    }

    /// Returns the nodes that still have to take the current step. That includes nodes that are
    /// down, but not those that are permanently lost.
    pub(crate) fn waits_for(&self, store: &Store<impl Entry>) -> Vec<String> {
        store.servers.keys().filter(|id| !self.finished.contains(*id)).cloned().collect()
    }

    /// Makes one node take the current step. After an error, the node has to try again.
    pub(crate) fn take_step(
        &mut self,
        store: &mut Store<impl Entry>,
        id: &str,
    ) -> Result<(), Unavailable> {
        if !store.is_up(id) {
            return Err(Unavailable);
        }
        store.server(id).rings = store.rings.clone();

        match self.step().expect("the switch is not over") {
            Step::Clear => self.clear(store, id),
            Step::Copy => self.copy_ranges(store, id)?,
            Step::Release => self.delete(store, id, self.moves.released_by(id)),
            // For these steps, a node only has to load the new rings, which it did above.
            Step::UseBothRings | Step::UseNewRing | Step::UseOldRing => {}
        }
        self.finished.insert(id.to_owned());
        Ok(())
    }

    /// Runs `Step::Clear` on one node, which deletes its data in the ranges that it is about to
    /// copy.
    pub(crate) fn clear(&self, store: &mut Store<impl Entry>, id: &str) {
        self.delete(store, id, self.moves.transfers_to(id).map(Transfer::range));
    }

    /// Begins the next step. Call this once the current step is finished everywhere.
    pub(crate) fn begin_next_step(&mut self, store: &mut Store<impl Entry>) {
        self.steps.pop_front();
        self.publish_step(store);

        // After the last step, shut down the nodes that have left.
        if self.steps.is_empty() {
            let members = store.rings.current.nodes();
            store.servers.retain(|id, _| members.iter().any(|node| node.id() == id));
        }
    }

    /// Returns whether the switch can still be canceled, which is possible until `Step::UseNewRing`
    /// begins.
    pub(crate) fn can_cancel(&self) -> bool {
        self.steps.iter().skip(1).any(|&step| step == Step::UseNewRing)
    }

    /// Returns whether the switch cannot finish, because a node was permanently lost before it had
    /// copied its new ranges.
    pub(crate) fn must_cancel(&self, store: &Store<impl Entry>) -> bool {
        let mut receivers = self.moves.transfers().iter().map(|transfer| transfer.to().id());
        receivers.any(|id| store.is_lost(id) && !self.copied.contains(id))
    }

    /// Cancels the switch. The nodes go back to the old ring, and then delete what they have
    /// copied.
    pub(crate) fn cancel(&mut self, store: &mut Store<impl Entry>) {
        self.steps = [Step::UseOldRing, Step::Clear].into();
        if store.makes(Mistake::CancelKeepsTheCopies) {
            self.steps.pop_back();
        }
        if store.makes(Mistake::RetryTrustsEarlierCopies) && !self.must_cancel(store) {
            self.steps = STEPS.into();
            self.steps[0] = Step::UseOldRing;
        }
        self.publish_step(store);
    }

    /// Adds a node in the middle of this switch. This is a deliberate mistake: the node should be
    /// added in a separate switch.
    pub(crate) fn add_node(&mut self, store: &mut Store<impl Entry>, node: Node) {
        store.start_servers(std::slice::from_ref(&node));
        self.new = Rc::new(self.new.with_node(node).unwrap());
        self.moves = self.old.diff_replicas(&self.new, store.quorum.replicas().into()).unwrap();

        store.rings.next = self.new.clone();
        self.publish_step(store);
    }

    /// Stores the rings for the current step under a new ring version.
    fn publish_step(&mut self, store: &mut Store<impl Entry>) {
        let (current, next) = match self.step() {
            Some(Step::UseBothRings) => (&self.old, &self.new),
            Some(Step::UseNewRing) => (&self.new, &self.new),
            Some(Step::UseOldRing) => (&self.old, &self.old),
            Some(_) => (&store.rings.current, &store.rings.next),
            None => return,
        };

        let version = store.rings.version + 1;
        store.rings = Rings { version, current: current.clone(), next: next.clone() };
        self.finished.clear();
    }

    /// Runs `Step::Copy` on one node, which copies the ranges that the node gains in the new ring.
    fn copy_ranges(&mut self, store: &mut Store<impl Entry>, id: &str) -> Result<(), Unavailable> {
        if self.copied.contains(id) {
            return Ok(());
        }

        for transfer in self.moves.transfers_to(id) {
            for source in sources(store, transfer) {
                self.copy_range(store, transfer, source)?;
            }
        }
        self.copied.insert(id.to_owned());

        if store.makes(Mistake::ReleasesDuringTheCopy) {
            self.delete(store, id, self.moves.released_by(id));
        }
        Ok(())
    }

    fn copy_range(
        &self,
        store: &mut Store<impl Entry>,
        transfer: &Transfer,
        source: &str,
    ) -> Result<(), Unavailable> {
        if !store.answers(source, store.rings.version) {
            return Err(Unavailable);
        }
        let rows = store.servers[source].disk.iter();
        let rows = rows.filter(|(key, _)| self.is_in(transfer.range(), **key));
        let entries: Vec<_> = rows.map(|(key, row)| (*key, row.entry.clone())).collect();

        let id = transfer.to().id();
        for (key, entry) in entries {
            if store.makes(Mistake::CopySkipsTombstones) && entry.is_tombstone() {
                continue;
            }
            if store.makes(Mistake::CopyOverwrites) {
                store.server(id).disk.remove(&key);
            }

            // `merge` fails if the node's clock rejects an entry's timestamp. The copy is then
            // incomplete, so the step must fail and be retried.
            let merged = store.merge(id, key, &entry);
            if !store.makes(Mistake::CopySkipsRejectedEntries) {
                merged?;
            }
        }
        Ok(())
    }

    /// Deletes ranges on one node for `Step::Clear` or `Step::Release`. The node then gets a new
    /// `Actor`, the id under which it writes versions, because it may have deleted versions that it
    /// wrote under the old id.
    fn delete(
        &self,
        store: &mut Store<impl Entry>,
        id: &str,
        ranges: impl Iterator<Item = HashRange>,
    ) {
        for range in ranges {
            store.server(id).disk.retain(|&key, _| !self.is_in(range, key));
        }

        if !store.makes(Mistake::KeepsItsActor) {
            store.server(id).actor = Actor::random();
        }
    }

    fn is_in(&self, range: HashRange, key: Key) -> bool {
        range.contains(self.old.hash(&[key]))
    }
}

/// Returns the nodes to copy a range from. Normally, this is just `transfer.from()`. If that node
/// is permanently lost, returns all other nodes in `transfer.sources()`.
fn sources<'a>(store: &Store<impl Entry>, transfer: &'a Transfer) -> Vec<&'a str> {
    let from = transfer.from().expect("the old ring has nodes").id();
    let others = transfer.sources().iter().map(Node::id).filter(|&id| id != from);

    if store.is_lost(from) {
        if store.makes(Mistake::ReplacesALostNodeFromOneSource) {
            return others.take(1).collect();
        }
        return others.collect();
    }

    if store.makes(Mistake::CopiesFromAnotherReplica) {
        return others.filter(|id| !store.is_lost(id)).take(1).collect();
    }
    vec![from]
}
