//! Random test runs (histories), in which clients read and write while the cluster keeps switching
//! to new hash rings.
//!
//! Nodes join, leave, and get new weights and zones. They go down, restart, and lose their disks.
//! Switches are canceled and repeated. Requests are slow or get lost, hints arrive late, and each
//! read hears from the stalest replicas first.

use std::collections::BTreeMap;

use fastrand::Rng;
use voussoir::hashring::{Node, Ring, RingLayout};
use voussoir::quorum::Quorum;

use crate::check::{Check, Violation};
use crate::mistake::Mistake;
use crate::store::{Key, Rings, Store, Write};
use crate::switch::{Step, Switch};

const KEYS: Key = 48;
const EVENTS: usize = 6_000;

/// The guide's two ways to make sure that, during a ring switch, no request from an earlier step
/// still takes effect.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum OldRequests {
    /// Each step of a ring switch waits until all processes have taken it and their older requests
    /// have finished. Servers do not check ring versions.
    AreAwaited,
    /// Servers reject old ring versions, so no step waits for clients or requests.
    AreRejected,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    pub(crate) old_requests: OldRequests,
    pub(crate) layout: RingLayout,
    pub(crate) mistake: Option<Mistake>,
}

/// Counts of the operations in the random test runs. The tests check these counts, because a store
/// that refused all work would otherwise pass the check for lost writes.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) reads: usize,
    pub(crate) acknowledged_writes: usize,
    pub(crate) failed_writes: usize,
    pub(crate) finished_switches: usize,
    pub(crate) canceled_switches: usize,
    pub(crate) lost_disks: usize,
}

/// Runs one history, and stops at the first read that violates one of the store's guarantees.
pub(crate) fn play(setup: Setup, seed: u64, counts: &mut Counts) -> Result<(), Violation> {
    let mut history = History::new(setup, seed, counts);
    for key in 0..KEYS {
        history.begin_write(key);
        while !history.writes.is_empty() {
            history.deliver_or_lose_a_request();
        }
    }
    for _ in 0..EVENTS {
        history.play_event()?;
    }
    history.recover_and_read_all_keys()
}

struct History<'a> {
    random: Rng,
    old_requests: OldRequests,
    new_rings: RandomRings,
    store: Store<u64>,
    switch: Option<Switch>,
    /// The outdated rings of a client that cannot fetch the latest ones.
    stale_rings: Rings,
    writes: Vec<Write<u64>>,
    /// The network delays requests until about this many writes are in progress.
    backlog: usize,
    /// The factor by which ring switches are slowed down. With fast switches, the rings change
    /// during more writes. With slow switches, more writes finish before their ring version is
    /// rejected.
    switch_delay: u8,
    last_number: u64,
    check: Check,
    counts: &'a mut Counts,
}

impl<'a> History<'a> {
    fn new(setup: Setup, seed: u64, counts: &'a mut Counts) -> Self {
        let mut random = Rng::with_seed(seed);
        let sizes = [(3, 2, 2), (3, 2, 2), (4, 2, 3), (4, 3, 2), (5, 3, 3)];
        let (replicas, read, write) = random.choice(sizes).unwrap();
        let quorum = Quorum::nrw(replicas, read, write).unwrap();

        let mut new_rings = RandomRings::new(random.fork(), setup.layout, replicas.into());
        let mut store = Store::new(&new_rings.first(), quorum, setup.mistake);
        if setup.old_requests == OldRequests::AreAwaited {
            store.rejects_old_versions = false;
        }

        Self {
            backlog: random.choice([1, 20]).unwrap(),
            switch_delay: random.choice([1, 4]).unwrap(),
            random,
            old_requests: setup.old_requests,
            new_rings,
            stale_rings: store.rings.clone(),
            store,
            switch: None,
            writes: Vec::new(),
            last_number: 0,
            check: Check::default(),
            counts,
        }
    }

    fn play_event(&mut self) -> Result<(), Violation> {
        let key = self.random.u8(..KEYS);
        let id = self.random.choice(self.store.servers.keys()).unwrap().clone();

        match self.random.u16(..1_000) {
            0..50 => self.begin_write(key),
            50..400 => self.deliver_or_lose_a_request(),
            400..600 if self.random.u8(..self.switch_delay) == 0 => self.advance_switch(),
            600..602 if self.random.u8(..self.switch_delay) == 0 => self.cancel_switch(),
            602 => self.lose_disk(&id),
            603 => self.store.server(&id).is_up = false,
            604..650 if !self.store.is_up(&id) => self.store.restart(&id),
            650..655 if self.store.is_up(&id) => self.store.hand_over_hints(&id),
            655..658 => self.stale_rings = self.store.rings.clone(),
            _ => self.read(key)?,
        }
        Ok(())
    }

    fn read(&mut self, key: Key) -> Result<(), Violation> {
        let rings = self.rings_of_any_process();
        let Ok(number) = self.store.read(&rings, key, stalest_first) else { return Ok(()) };

        self.counts.reads += 1;
        self.check.on_read(key, number)
    }

    fn begin_write(&mut self, key: Key) {
        let rings = self.rings_of_any_process();
        self.last_number += 1;
        self.writes.push(self.store.begin_write(&rings, key, self.last_number));
    }

    fn rings_of_any_process(&mut self) -> Rings {
        if self.old_requests == OldRequests::AreRejected && self.random.u8(..4) == 0 {
            return self.stale_rings.clone();
        }
        self.random.choice(self.store.servers.values()).unwrap().rings.clone()
    }

    fn deliver_or_lose_a_request(&mut self) {
        if self.random.usize(..self.backlog) >= self.writes.len() {
            return;
        }
        let mut write = self.writes.swap_remove(self.random.usize(..self.writes.len()));
        let nodes: Vec<_> = write.in_flight.iter().collect();
        let Some(node) = self.random.choice(nodes) else { return self.give_up(&write) };

        if self.random.u8(..10) == 0 {
            write.on_fail(node);
        } else {
            self.store.deliver(&mut write, node);
        }

        // Once a write is committed, discard its undelivered requests, so that the write has no
        // more copies than the quorum requires.
        if write.is_committed() {
            self.counts.acknowledged_writes += 1;
            self.check.on_acknowledged(write.key, write.entry);
        } else {
            self.writes.push(write);
        }
    }

    /// Ends a write that has not reached its quorum. Call this once all of the write's replicas
    /// have responded or failed.
    fn give_up(&mut self, write: &Write<u64>) {
        let coordinator = self.random.choice(self.store.servers.keys()).unwrap().clone();
        self.store.keep_hints(&coordinator, write);

        if write.had_no_effect() {
            self.counts.failed_writes += 1;
            self.check.on_failed(write.entry);
        }
    }

    /// Advances the switch to a new ring: makes one node take the current step, or begins the next
    /// step. If no switch is in progress, begins one. If the switch cannot finish, cancels it.
    fn advance_switch(&mut self) {
        let Some(switch) = &self.switch else { return self.begin_switch() };
        if switch.can_cancel() && switch.must_cancel(&self.store) {
            return self.cancel_switch();
        }

        let mut switch = self.switch.take().unwrap();
        let is_copying = switch.step() == Some(Step::Copy);
        if self.store.makes(Mistake::AddsANodeDuringTheCopy)
            && is_copying
            && self.random.u8(..20) == 0
        {
            switch.add_node(&mut self.store, self.new_rings.new_node());
        }

        if let Some(id) = self.random.choice(switch.waits_for(&self.store)) {
            // Ignore an error. If the node cannot take the step, the switch keeps waiting for that
            // node.
            _ = switch.take_step(&mut self.store, &id);
        } else if !self.waits_for_requests(&switch) {
            self.counts.finished_switches += usize::from(switch.step() == Some(Step::Release));
            switch.begin_next_step(&mut self.store);
        }
        self.switch = Some(switch).filter(|switch| switch.step().is_some());
    }

    /// Returns whether the switch must wait, because its current step has changed the rings and a
    /// write that uses an earlier ring version is still in progress.
    fn waits_for_requests(&self, switch: &Switch) -> bool {
        self.old_requests == OldRequests::AreAwaited
            && matches!(
                switch.step(),
                Some(Step::UseBothRings | Step::UseNewRing | Step::UseOldRing)
            )
            && !self.store.makes(Mistake::IgnoresRequestsInProgress)
            && self.writes.iter().any(|write| write.ring_version < self.store.rings.version)
    }

    fn begin_switch(&mut self) {
        let mut nodes = self.store.rings.current.nodes().to_vec();
        nodes.retain(|node| !self.store.is_lost(node.id()));

        let ring = self.new_rings.changed(nodes);
        self.switch = Some(Switch::begin(&mut self.store, ring));
    }

    fn cancel_switch(&mut self) {
        if let Some(switch) = self.switch.as_mut().filter(|switch| switch.can_cancel()) {
            self.counts.canceled_switches += 1;
            switch.cancel(&mut self.store);
        }
    }

    /// Destroys a node's disk, but only during a ring switch, and only if no earlier loss is still
    /// unrepaired. A write may have only two copies, so no store could survive two overlapping
    /// losses.
    fn lose_disk(&mut self, id: &str) {
        let Some(switch) = &self.switch else { return };
        if !self.store.has_lost_node_in(&switch.old) && !self.store.has_lost_node_in(&switch.new) {
            self.counts.lost_disks += 1;
            self.store.replace_disk(id, BTreeMap::new());
        }
    }

    /// Brings all servers back up and reads every key. All of these reads must succeed.
    fn recover_and_read_all_keys(&mut self) -> Result<(), Violation> {
        for server in self.store.servers.values_mut() {
            server.is_up = true;
        }

        for key in 0..KEYS {
            let read = self.store.read(&self.store.rings, key, stalest_first);
            self.check.on_read(key, read.expect("at most one node is lost"))?;
        }
        Ok(())
    }
}

/// Sorts the replies to a read from the oldest value to the newest. In this order, the read is most
/// likely to miss a write.
pub(crate) fn stalest_first(replies: &mut [(u8, Option<&u64>)]) {
    replies.sort_by_key(|(_, number)| number.copied());
}

/// A source of rings with random members, weights, and zones.
pub(crate) struct RandomRings {
    random: Rng,
    layout: RingLayout,
    min_nodes: usize,
    zones: u8,
    last_id: u32,
}

impl RandomRings {
    pub(crate) fn new(mut random: Rng, layout: RingLayout, min_nodes: usize) -> Self {
        let zones = random.u8(..6);
        Self { random, layout, min_nodes, zones, last_id: 0 }
    }

    pub(crate) fn first(&mut self) -> Ring {
        let nodes = (0..self.min_nodes + 3).map(|_| self.new_node()).collect();
        self.changed(nodes)
    }

    /// Makes up to six random changes to `nodes`, adds nodes if fewer than `min_nodes` are left,
    /// and returns the resulting ring.
    pub(crate) fn changed(&mut self, mut nodes: Vec<Node>) -> Ring {
        for _ in 0..self.random.u8(1..=6) {
            let at = self.random.usize(..nodes.len());
            match self.random.u8(..5) {
                0 => nodes[at] = self.node_with_id(nodes[at].id()),
                1 | 2 if nodes.len() > 1 => _ = nodes.remove(at),
                _ => nodes.push(self.new_node()),
            }
        }
        while nodes.len() < self.min_nodes {
            nodes.push(self.new_node());
        }

        // Use few virtual nodes to keep the test fast, except with ketama, which needs its usual
        // number.
        let vnodes = if self.layout == RingLayout::Absolute { 4 } else { 160 };
        Ring::builder().layout(self.layout).vnodes(vnodes).nodes(nodes).build().unwrap()
    }

    fn new_node(&mut self) -> Node {
        self.last_id += 1;
        self.node_with_id(&format!("node-{}", self.last_id))
    }

    fn node_with_id(&mut self, id: &str) -> Node {
        let node = Node::new(id).with_weight(self.random.u32(1..=3));
        match self.random.choice(0..self.zones) {
            Some(zone) => node.with_zone(format!("zone-{zone}")),
            None => node,
        }
    }
}
