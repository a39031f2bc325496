//! Scripted scenarios that each test one rule from the documentation. Most of them run once with a
//! store that follows the rule, and once with a store that breaks it.

mod anti_entropy;
mod clocks;
mod deletions;
mod ring_versions;
mod siblings;
mod zones;

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use voussoir::hashring::{Node, Ring};
use voussoir::quorum::{Quorum, VectorClock, WriteOutcome};

use crate::cart::{CART, Cart, Change};
use crate::mistake::Mistake;
use crate::store::{Entry, Store};
use crate::switch::{Step, Switch};

/// Returns a store with the nodes `a` to `d`, in which `a`, `b`, and `c` are the replicas of the
/// shopping cart that the tests use.
fn new_store(mistake: Option<Mistake>) -> Store<Cart> {
    Store::new(&ring_with_replicas(["a", "b", "c"]), Quorum::majority(3).unwrap(), mistake)
}

/// Returns a ring with the nodes `a` to `d`, in which the three `replicas` store every key. The
/// fourth node has a weight of 0, so it is still a member but stores nothing. It represents the
/// rest of a large cluster.
fn ring_with_replicas(replicas: [&str; 3]) -> Ring {
    let node = |id| Node::new(id).with_weight(u32::from(replicas.contains(&id)));
    ring_of(["a", "b", "c", "d"].map(node))
}

fn ring_of(nodes: impl IntoIterator<Item = impl Into<Node>>) -> Ring {
    Ring::builder().vnodes(8).nodes(nodes).build().unwrap()
}

/// Switches the store to a new ring, by taking all steps.
fn switch_to(store: &mut Store<impl Entry>, ring: Ring) {
    let mut switch = Switch::begin(store, ring);
    finish(store, &mut switch);
}

/// Begins a switch to `ring`, and runs its steps until all nodes have copied their key ranges.
/// Returns the unfinished switch.
fn switch_until_copied(store: &mut Store<impl Entry>, ring: Ring) -> Switch {
    let mut switch = Switch::begin(store, ring);
    take_step_everywhere(store, &mut switch);

    while switch.step() != Some(Step::Copy) {
        switch.begin_next_step(store);
        take_step_everywhere(store, &mut switch);
    }
    switch
}

fn cancel(store: &mut Store<impl Entry>, mut switch: Switch) {
    switch.cancel(store);
    finish(store, &mut switch);
}

fn finish(store: &mut Store<impl Entry>, switch: &mut Switch) {
    while switch.step().is_some() {
        take_step_everywhere(store, switch);
        switch.begin_next_step(store);
    }
}

/// Makes each node take the current step of the ring switch. A node that fails tries again a second
/// later.
fn take_step_everywhere(store: &mut Store<impl Entry>, switch: &mut Switch) {
    let deadline = store.now.saturating_add(Duration::from_mins(1));
    for id in switch.waits_for(store) {
        while switch.take_step(store, &id).is_err() {
            assert!(store.now < deadline, "{id} cannot take {:?}", switch.step());
            store.pass_time(Duration::from_secs(1));
        }
    }
}

fn while_down<E: Entry, T>(
    store: &mut Store<E>,
    id: &str,
    action: impl FnOnce(&mut Store<E>) -> T,
) -> T {
    store.server(id).is_up = false;
    let result = action(store);
    store.server(id).is_up = true;
    result
}

/// Adds an item on behalf of a client that has not read the cart. The write has an empty context,
/// so it replaces none of the other items.
fn add(store: &mut Store<Cart>, coordinator: &str, name: &'static str) {
    assert_committed(store.change(coordinator, &VectorClock::new(), Change::Put(name)));
}

#[track_caller]
fn assert_committed(outcome: impl Into<Option<WriteOutcome>>) {
    let outcome = outcome.into();
    assert_matches!(outcome, Some(WriteOutcome::Committed { .. }));
}

/// Reads the cart from each pair of its replicas, and returns the distinct results in alphabetical
/// order. Each is a description such as "eggs and milk" or "nothing".
fn possible_reads(store: &Store<Cart>) -> Vec<String> {
    let read = |first| store.read(&store.rings, CART, |replies| replies.rotate_left(first));
    let carts = (0..3).map(|first| read(first).unwrap().unwrap_or_default());

    let results: BTreeSet<_> = carts.map(|cart| describe(&cart)).collect();
    results.into_iter().collect()
}

fn describe(cart: &Cart) -> String {
    let mut names: Vec<_> = cart.values().map(|item| item.name).collect();
    names.sort_unstable();
    if names.is_empty() { "nothing".to_owned() } else { names.join(" and ") }
}
