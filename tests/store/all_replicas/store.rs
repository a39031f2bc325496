//! A store that writes to all replicas instead of a quorum. It switches to a new hash ring in six
//! steps, which are numbered as in the guide's chapter "Spread keys over nodes".

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;
use voussoir::hashring::{HashRange, Node, Ring, Transfer};

use crate::store::Key;

pub(super) const PROCESSES: usize = 3;
pub(super) const REPLICAS: usize = 2;

/// The value of `step` before step 1, while a process uses only the old ring.
const NO_STEP: u8 = 0;

/// Whether nodes compare versions, so that an older write cannot overwrite a newer one.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Versions {
    Without,
    With,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Mistake {
    SkipsStep(u8),
    ClearsBeforeStep1,
    CopyOverwrites,
    DeletesWithoutTombstones,
    WritesInAnyOrder,
    OverlapsWrites,
    UndoesBothStepsAtOnce,
}

pub(super) struct Store {
    versions: Versions,
    mistake: Option<Mistake>,
    old: Ring,
    new: Ring,
    /// The entries on each node. A node that is permanently lost is removed from this map.
    disks: BTreeMap<String, BTreeMap<Key, Entry>>,
    processes: [Process; PROCESSES],
    /// The steps that have not begun yet.
    steps: VecDeque<u8>,
    /// The remaining tasks of the current step, which can run in any order.
    tasks: Vec<Task>,
}

#[derive(Clone, Copy)]
struct Entry {
    version: u32,
    /// The value, or `None` for a tombstone.
    value: Option<u32>,
}

#[derive(Default)]
struct Process {
    /// The last step that changed which rings the process uses.
    step: u8,
    /// The requests of the process's current write that have not arrived yet.
    requests: Vec<Request>,
}

struct Request {
    to: String,
    key: Key,
    entry: Entry,
}

enum Task {
    /// Steps 1, 4, and 5 of a ring switch, in which a process changes the rings that it reads from
    /// or writes to.
    ChangeRings { process: usize, step: u8 },
    /// Steps 2 and 6 of a ring switch, in which a node deletes the keys in some hash ranges.
    Delete { id: String, ranges: Vec<HashRange> },
    /// The first half of step 3 of a ring switch, in which a node reads the entries that it is
    /// taking over from other nodes.
    Fetch(Vec<Transfer>),
    /// The second half of step 3, in which a node stores one of the entries that it has read.
    StoreCopy(Request),
}

impl Store {
    pub(super) fn new(ring: Ring, versions: Versions, mistake: Option<Mistake>) -> Self {
        Self {
            versions,
            mistake,
            disks: ring
                .nodes()
                .iter()
                .map(|node| (node.id().to_owned(), BTreeMap::new()))
                .collect(),
            old: ring.clone(),
            new: ring,
            processes: Default::default(),
            steps: VecDeque::new(),
            tasks: Vec::new(),
        }
    }

    /// Returns the value on each replica that the process could read from.
    pub(super) fn possible_reads(&self, process: usize, key: Key) -> Vec<Option<u32>> {
        let ring = if self.processes[process].step >= 4 { &self.new } else { &self.old };
        let disks = replicas(ring, key).into_iter().filter_map(|id| self.disks.get(&id));
        disks.map(|disk| disk.get(&key)?.value).collect()
    }

    pub(super) fn is_being_written(&self, key: Key) -> bool {
        let mut requests = self.processes.iter().flat_map(|process| &process.requests);
        requests.any(|request| request.key == key)
    }

    /// Returns whether a write can begin. With `Versions::Without`, writes of the same key must not
    /// overlap.
    pub(super) fn may_write(&self, process: usize, key: Key) -> bool {
        let may_overlap = self.versions == Versions::With || self.makes(Mistake::OverlapsWrites);
        self.processes[process].requests.is_empty() && (may_overlap || !self.is_being_written(key))
    }

    pub(super) fn begin_write(
        &mut self,
        process: usize,
        key: Key,
        version: u32,
        value: Option<u32>,
    ) {
        let process = &mut self.processes[process];
        let rings: &[_] = match process.step {
            NO_STEP => &[&self.old],
            5 => &[&self.new],
            _ => &[&self.old, &self.new],
        };

        for to in rings.iter().flat_map(|ring| replicas(ring, key)) {
            if process.requests.iter().all(|request| request.to != to) {
                process.requests.push(Request { to, key, entry: Entry { version, value } });
            }
        }
    }

    /// Delivers one of the process's pending requests. With `Versions::Without`, the replicas in
    /// the old ring must get their requests first.
    pub(super) fn deliver_request(&mut self, process: usize, random: &mut Rng) {
        let in_any_order = self.versions == Versions::With || self.makes(Mistake::WritesInAnyOrder);
        let keeps_tombstones = !self.makes(Mistake::DeletesWithoutTombstones);

        let requests = &mut self.processes[process].requests;
        let Some(any) = random.choice(0..requests.len()) else { return };
        let Request { to, key, entry } = requests.remove(if in_any_order { any } else { 0 });
        let Some(disk) = self.disks.get_mut(&to) else { return };

        if self.versions == Versions::With {
            keep_later_version(disk, key, entry);
        } else if entry.value.is_some() || keeps_tombstones {
            disk.insert(key, entry);
        } else {
            disk.remove(&key);
        }
    }

    pub(super) fn is_switching(&self) -> bool {
        !self.steps.is_empty() || !self.tasks.is_empty()
    }

    /// Returns the nodes of `final_ring`, leaving out any node that is permanently lost.
    pub(super) fn remaining_nodes(&self) -> Vec<Node> {
        self.final_ring().nodes().iter().filter(|node| !self.is_lost(node)).cloned().collect()
    }

    pub(super) fn begin_switch(&mut self, new: Ring) {
        self.old = self.final_ring().clone();
        self.new = new;
        for process in &mut self.processes {
            process.step = NO_STEP;
        }
        for node in self.new.nodes() {
            self.disks.entry(node.id().to_owned()).or_default();
        }

        self.steps = (1..=6).filter(|&step| !self.makes(Mistake::SkipsStep(step))).collect();
        if self.versions == Versions::With || self.makes(Mistake::ClearsBeforeStep1) {
            self.steps.swap(0, 1);
        }
    }

    /// Carries out one task, or begins the next step if the current one is finished everywhere.
    pub(super) fn advance_switch(&mut self, random: &mut Rng) {
        if let Some(any) = random.choice(0..self.tasks.len()) {
            let task = self.tasks.swap_remove(any);
            self.carry_out(task);
        } else if let Some(step) = self.steps.pop_front() {
            self.tasks = self.tasks_of(step);
        }
    }

    /// Cancels the switch to the new ring. The processes go back to reading from the old ring
    /// (undoing step 4), and then stop writing to the new ring (undoing step 1). Finally, the nodes
    /// delete the ranges that they were to take over (step 2). Does nothing if step 5 has already
    /// begun.
    pub(super) fn cancel_switch(&mut self) {
        if !self.steps.contains(&5) {
            return;
        }

        self.tasks.clear();
        self.steps = [1, NO_STEP, 2].into();
        if self.makes(Mistake::UndoesBothStepsAtOnce) {
            self.steps.pop_front();
        }
    }

    /// Simulates the permanent loss of a random node. Does nothing if the old or the new ring still
    /// contains a node that was lost earlier.
    pub(super) fn lose_node(&mut self, random: &mut Rng) {
        let nodes = [self.old.nodes(), self.new.nodes()].concat();
        if !nodes.iter().any(|node| self.is_lost(node)) {
            self.disks.remove(random.choice(&nodes).unwrap().id());
            self.cancel_switch();
        }
    }

    fn tasks_of(&self, step: u8) -> Vec<Task> {
        if matches!(step, NO_STEP | 1 | 4 | 5) {
            return (0..PROCESSES).map(|process| Task::ChangeRings { process, step }).collect();
        }

        let moves = self.old.diff_replicas(&self.new, REPLICAS).unwrap();
        let task_of = |node: &Node| {
            let id = node.id().to_owned();
            let transfers = moves.transfers_to(node.id());
            match step {
                2 => Task::Delete { id, ranges: transfers.map(Transfer::range).collect() },
                3 => Task::Fetch(transfers.cloned().collect()),
                _ => Task::Delete { id, ranges: moves.released_by(node.id()).collect() },
            }
        };
        let ring = if step == 6 { &self.old } else { &self.new };
        ring.nodes().iter().map(task_of).collect()
    }

    fn carry_out(&mut self, task: Task) {
        match task {
            // A process cannot finish a step while its earlier requests are in flight, so put the
            // task back.
            Task::ChangeRings { process, .. } if !self.processes[process].requests.is_empty() => {
                self.tasks.push(task);
            }
            Task::ChangeRings { process, step } => self.processes[process].step = step,
            Task::Delete { id, ranges } => {
                let Some(disk) = self.disks.get_mut(&id) else { return };
                for range in ranges {
                    disk.retain(|&key, _| !range.contains(self.old.hash(&[key])));
                }
            }
            Task::Fetch(transfers) => {
                for transfer in &transfers {
                    self.fetch(transfer);
                }
            }
            Task::StoreCopy(request) => self.store_copy(request),
        }
    }

    fn fetch(&mut self, transfer: &Transfer) {
        // Read from the first source that is not lost. Normally that is the transfer's `from`, but
        // the other sources have all writes, too.
        let source = transfer.sources().iter().find_map(|node| self.disks.get(node.id()));

        for (&key, &entry) in source.expect("at most one node is lost") {
            if transfer.range().contains(self.old.hash(&[key])) {
                let to = transfer.to().id().to_owned();
                self.tasks.push(Task::StoreCopy(Request { to, key, entry }));
            }
        }
    }

    fn store_copy(&mut self, Request { to, key, entry }: Request) {
        let overwrites = self.makes(Mistake::CopyOverwrites);
        let disk = self.disks.get_mut(&to).expect("the loss of a node cancels the copy");

        if self.versions == Versions::With {
            keep_later_version(disk, key, entry);
        } else if !disk.contains_key(&key) || overwrites {
            disk.insert(key, entry);
        }
    }

    /// Returns the ring that all processes use after a switch has finished or was canceled.
    fn final_ring(&self) -> &Ring {
        if self.processes[0].step == NO_STEP { &self.old } else { &self.new }
    }

    fn is_lost(&self, node: &Node) -> bool {
        !self.disks.contains_key(node.id())
    }

    fn makes(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }
}

fn replicas(ring: &Ring, key: Key) -> Vec<String> {
    ring.replicas(&[key], REPLICAS).map(|node| node.id().to_owned()).collect()
}

fn keep_later_version(disk: &mut BTreeMap<Key, Entry>, key: Key, entry: Entry) {
    if disk.get(&key).is_none_or(|stored| stored.version < entry.version) {
        disk.insert(key, entry);
    }
}
