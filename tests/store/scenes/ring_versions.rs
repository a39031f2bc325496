//! While switching rings, this store runs the guide's step 2 (`Step::Clear`, in which a node
//! deletes the ranges that it is about to copy) before step 1 (`Step::UseBothRings`). A delayed
//! request for step 2 must not erase a write that was acknowledged during step 1.
//!
//! In both scenes, node d replaces node c. The first request for step 2 got stuck on its way to d,
//! so it was sent again, and the original is still in flight. A client then loads the rings for the
//! next step (step 1) before any node does, and writes. Nodes a and d acknowledge that write, the
//! request to b is lost, and the request to c is slow.

use voussoir::quorum::Quorum;

use super::{finish, ring_with_replicas, take_step_everywhere};
use crate::mistake::Mistake;
use crate::store::{Key, Store, Write};
use crate::switch::Switch;
use crate::troubles::stalest_first;

const KEY: Key = 7;
const VALUE: u64 = 1;

#[test]
fn a_late_clear_request_erases_a_write_unless_nodes_remember_received_ring_versions() {
    let play = |mistake| {
        let mut scene = Scene::in_step_1(mistake);
        let mut write = scene.write_to_a_and_d();

        if scene.store.answers("d", scene.version_of_step_2) {
            scene.switch.clear(&mut scene.store, "d");
        }

        scene.copy_from_c_to_d();
        scene.read_after_the_switch(&mut write)
    };

    assert_eq!(play(None), Some(VALUE));
    assert_eq!(play(Some(Mistake::IgnoresReceivedRingVersions)), None);
}

#[test]
fn a_late_clear_request_erases_a_write_unless_nodes_finish_older_requests_first() {
    let play = |finishes_first| {
        let mut scene = Scene::in_step_1(None);

        // Node d accepts the delayed request to clear its ranges just before the write arrives.
        assert!(scene.store.answers("d", scene.version_of_step_2));
        if finishes_first {
            scene.switch.clear(&mut scene.store, "d");
        }
        let mut write = scene.write_to_a_and_d();
        if !finishes_first {
            scene.switch.clear(&mut scene.store, "d");
        }

        // Node c accepts the write just before node d asks to copy c's data. With `finishes_first`,
        // c stores the write before the copy is made.
        assert!(scene.store.answers("c", write.ring_version));
        if finishes_first {
            scene.store_on_c(&mut write);
        }
        scene.copy_from_c_to_d();
        if !finishes_first {
            scene.store_on_c(&mut write);
        }

        scene.read_after_the_switch(&mut write)
    };

    assert_eq!(play(true), Some(VALUE));
    assert_eq!(play(false), None);
}

struct Scene {
    store: Store<u64>,
    switch: Switch,
    version_of_step_2: u64,
}

impl Scene {
    /// Finishes step 2, and begins step 1. No node has loaded the rings of step 1 yet.
    fn in_step_1(mistake: Option<Mistake>) -> Self {
        let ring = ring_with_replicas(["a", "b", "c"]);
        let mut store = Store::new(&ring, Quorum::majority(3).unwrap(), mistake);
        let mut switch = Switch::begin(&mut store, ring_with_replicas(["a", "b", "d"]));
        let version_of_step_2 = store.rings.version;

        take_step_everywhere(&mut store, &mut switch);
        switch.begin_next_step(&mut store);
        Self { store, switch, version_of_step_2 }
    }

    /// Starts a write that nodes a and d acknowledge, and that still needs node c's acknowledgment.
    fn write_to_a_and_d(&mut self) -> Write<u64> {
        let mut write = self.store.begin_write(&self.store.rings, KEY, VALUE);
        write.on_fail(write.number_of("b"));

        for node in ["a", "d"].map(|id| write.number_of(id)) {
            self.store.deliver(&mut write, node);
        }
        write
    }

    /// Stores the write on node c, which has accepted the request earlier, and records c's
    /// acknowledgment.
    fn store_on_c(&mut self, write: &mut Write<u64>) {
        self.store.merge("c", KEY, &VALUE).unwrap();
        write.on_ack(write.number_of("c"));
    }

    /// Finishes step 1, and makes node d copy its ranges (step 3) before the other nodes have
    /// loaded the rings for step 3.
    fn copy_from_c_to_d(&mut self) {
        take_step_everywhere(&mut self.store, &mut self.switch);
        self.switch.begin_next_step(&mut self.store);
        self.switch.take_step(&mut self.store, "d").unwrap();
    }

    /// Lets the remaining requests of the write arrive, finishes the switch, and reads the key.
    fn read_after_the_switch(mut self, write: &mut Write<u64>) -> Option<u64> {
        while let Some(node) = write.in_flight.iter().next() {
            self.store.deliver(write, node);
        }
        assert!(write.is_committed());

        finish(&mut self.store, &mut self.switch);
        self.store.read(&self.store.rings, KEY, stalest_first).unwrap()
    }
}
