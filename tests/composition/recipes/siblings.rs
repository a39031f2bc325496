//! The quorum crate's recipes for keeping concurrent writes, with clients and merges that overlap.
//!
//! Each client reads a shopping cart, adds an item, and writes the cart back. All replicas
//! acknowledge every write, so no item may be missing in the end.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::error::Error;

use futures_util::future::join_all;
use test_support::{seed, size};
use tokio::sync::Mutex;
use tokio::time::sleep;
use voussoir::quorum::{Actor, DvvSet, QueryOp, Quorum, ReplicaSet, VectorClock, WriteContext};

use crate::service::MS;

const CLIENTS: usize = 30;

type Cart = BTreeSet<usize>;

#[derive(Clone, Copy, Debug)]
struct Recipe {
    context: Context,
    locks_writes: bool,
    locks_merges: bool,
}

/// The context with which a coordinator writes.
#[derive(Clone, Copy, Debug)]
enum Context {
    /// The client's context, trimmed by a quorum of replicas.
    TrimmedByQuorum,
    /// The client's context, trimmed by the coordinator's own set.
    TrimmedLocally,
    /// The coordinator's own context, which includes values that the client has not seen.
    Coordinators,
}

const CRATE_PAGE: Recipe =
    Recipe { context: Context::TrimmedByQuorum, locks_writes: true, locks_merges: true };
const README: Recipe = Recipe { context: Context::TrimmedLocally, ..CRATE_PAGE };

#[tokio::test(start_paused = true)]
async fn overlapping_clients_and_merges_lose_no_write() {
    for recipe in [CRATE_PAGE, README] {
        assert_eq!(first_seed_with_a_loss(recipe).await, None, "{recipe:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_are_lost_without_the_clients_context_or_a_lock() {
    for mistake in [
        Recipe { context: Context::Coordinators, ..CRATE_PAGE },
        Recipe { locks_writes: false, ..CRATE_PAGE },
        Recipe { locks_merges: false, ..CRATE_PAGE },
    ] {
        assert!(first_seed_with_a_loss(mistake).await.is_some(), "{mistake:?}");
    }
}

#[test]
fn the_readmes_write_keeps_a_value_that_arrived_after_the_read() -> Result<(), Box<dyn Error>> {
    let eu = Actor::random();
    let mut here = DvvSet::<String>::new();

    as_shown_in! { "crates/quorum/README.md":
        let seen = here.context().clone();
    }
    here.put(&WriteContext::new(), &eu, "tea".to_owned())?;
    as_shown_in! { "crates/quorum/README.md":
        here.put(&here.trim(&seen), &eu, "milk and eggs".to_owned())?;
    }

    assert!(here.values().any(|value| value == "tea"));
    Ok(())
}

async fn first_seed_with_a_loss(recipe: Recipe) -> Option<u64> {
    for seed in (seed()..).take(size(50, 2_000)) {
        fastrand::seed(seed);
        let replicas = [Replica::new(), Replica::new(), Replica::new()];
        join_all((0..CLIENTS).map(|item| add_item(&replicas, recipe, item))).await;

        let (cart, _) = read(&replicas);
        if cart.len() < CLIENTS {
            return Some(seed);
        }
    }
    None
}

async fn add_item(replicas: &[Replica; 3], recipe: Recipe, item: usize) {
    pause_up_to(300).await;
    let (mut cart, seen) = read(&replicas[..2]);
    cart.insert(item);
    pause_up_to(20).await;

    // 1. Trim the client's context.
    let mut query = QueryOp::new(&Quorum::majority(3).unwrap());
    let _ = query.start(ReplicaSet::first(3));
    for (index, replica) in (0..2).zip(replicas) {
        let _ = query.on_version(index, Some(replica.disk.borrow().context()));
    }

    // 2. Write on the coordinator.
    let coordinator = &replicas[fastrand::usize(..3)];
    let put = |set: &mut DvvSet<Cart>| {
        let context = match recipe.context {
            Context::TrimmedByQuorum => query.trim(&seen),
            Context::TrimmedLocally => set.trim(&seen),
            Context::Coordinators => set.write_context(),
        };
        set.put(&context, &coordinator.actor, cart).unwrap();
    };
    let written = coordinator.change(recipe.locks_writes, put).await;

    // 3. Replicate.
    let merge = async |replica: &Replica| {
        pause_up_to(3).await;
        replica.change(recipe.locks_merges, |set| set.sync(&written)).await;
    };
    join_all(replicas.iter().map(merge)).await;
}

/// Returns the items in all siblings, and their context.
fn read(replicas: &[Replica]) -> (Cart, VectorClock) {
    let mut merged = DvvSet::new();
    for replica in replicas {
        merged.sync(&replica.disk.borrow());
    }
    (merged.values().flatten().copied().collect(), merged.context().clone())
}

async fn pause_up_to(millis: u32) {
    sleep(fastrand::u32(..=millis) * MS).await;
}

struct Replica {
    actor: Actor,
    disk: RefCell<DvvSet<Cart>>,
    key_lock: Mutex<()>,
}

impl Replica {
    fn new() -> Self {
        Self { actor: Actor::random(), disk: RefCell::default(), key_lock: Mutex::default() }
    }

    /// Loads the set, changes it, and stores it, which takes a moment. Returns the stored set.
    async fn change(&self, locks: bool, change: impl FnOnce(&mut DvvSet<Cart>)) -> DvvSet<Cart> {
        let _guard = if locks { Some(self.key_lock.lock().await) } else { None };
        let mut set = self.disk.borrow().clone();
        change(&mut set);

        pause_up_to(6).await;
        self.disk.replace(set.clone());
        set
    }
}
