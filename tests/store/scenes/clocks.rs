//! Clock skew may change which of two concurrent writes wins, but must not cause any other data
//! loss.

use std::time::Duration;

use voussoir::quorum::{ActorId, Hlc, HlcTime, Quorum, Stamp};

use super::{
    add, assert_committed, new_store, possible_reads, ring_of, ring_with_replicas, switch_to,
    while_down,
};
use crate::cart::{CART, Cart, Change, Item};
use crate::mistake::Mistake;
use crate::store::{Entry, Store};

#[test]
fn last_write_wins_can_lose_all_values_if_replicas_drop_the_older_siblings() {
    let play = |drops_losers| {
        let mut store = new_store(None);
        set_clock_back(&mut store, "b", 50);
        set_clock_back(&mut store, "c", 20);

        // Three nodes write to one shopping cart. The write of "eggs" replaces "milk", but has an
        // earlier timestamp. The write of "tea" is concurrent with both, and its timestamp lies
        // between theirs.
        let tea = put_locally(&mut store, "c", "tea");
        let milk = put_locally(&mut store, "a", "milk");
        store.merge("b", CART, &milk).unwrap();
        let eggs = put_locally(&mut store, "b", "eggs");

        // Once "tea" arrives, the last-write-wins rule picks "milk" over "tea" on node a, but "tea"
        // over "eggs" on node b.
        assert_committed(store.write("c", CART, tea));
        if drops_losers {
            drop_losers(&mut store, "a");
            drop_losers(&mut store, "b");
        }
        assert_committed(store.write("a", CART, milk));
        assert_committed(store.write("b", CART, eggs));

        let cart = while_down(&mut store, "c", |store| store.fetch());
        winner(&cart).map(|item| item.name)
    };

    assert_eq!(play(false), Some("tea"));
    assert_eq!(play(true), None);
}

#[test]
fn a_write_on_a_slow_clock_loses_to_an_earlier_write_unless_the_key_is_fetched_first() {
    let play = |mistake| {
        let mut store = new_store(mistake);
        set_clock_back(&mut store, "c", 50);
        while_down(&mut store, "c", |store| add(store, "a", "milk"));

        assert_committed(store.overwrite("c", Change::Put("eggs")));
        winner(&store.fetch()).map(|item| item.name)
    };

    assert_eq!(play(None), Some("eggs"));
    assert_eq!(play(Some(Mistake::OverwritesWithoutFetching)), Some("milk"));
}

#[test]
fn copying_to_a_new_replica_with_a_slow_clock_must_retry_rejected_entries() {
    let play = |mistake| {
        let mut store = new_store(mistake);
        set_clock_back(&mut store, "d", 2_000);
        while_down(&mut store, "a", |store| add(store, "b", "milk"));

        switch_to(&mut store, ring_with_replicas(["a", "b", "d"]));
        possible_reads(&store)
    };

    assert_eq!(play(None), ["milk"]);
    assert_eq!(play(Some(Mistake::CopySkipsRejectedEntries)), ["milk", "nothing"]);
}

/// Makes `Stamp` a last-write-wins register, in which the stamp is also the stored value.
impl Entry for Stamp {
    fn time(&self) -> Option<HlcTime> {
        Some(self.time)
    }
}

#[test]
fn a_write_after_a_restart_is_lost_unless_the_hlc_observes_stored_timestamps() {
    let stamp = |hlc: &Hlc| Stamp::new(hlc.tick().unwrap(), ActorId::random());

    let is_kept = |set_back_millis, mistake| {
        let mut store =
            Store::new(&ring_of(["a", "b", "c"]), Quorum::majority(3).unwrap(), mistake);
        assert_committed(store.write("a", CART, stamp(&store.servers["a"].hlc)));

        set_clock_back(&mut store, "a", set_back_millis);
        store.restart("a");

        let second = stamp(&store.servers["a"].hlc);
        assert_committed(store.write("a", CART, second));
        store.read(&store.rings, CART, |_| ()) == Ok(Some(second))
    };

    // Setting the clock back by 5,000 ms exceeds the HLC's `max_drift`, so in that case
    // `Hlc::observe` fails at first, and the server has to wait.
    for set_back_millis in [200, 5_000] {
        assert!(is_kept(set_back_millis, None));
        assert!(!is_kept(set_back_millis, Some(Mistake::RestartIgnoresStoredTimestamps)));
    }
}

fn set_clock_back(store: &mut Store<impl Entry>, id: &str, millis: u64) {
    let time = store.now.saturating_sub(Duration::from_millis(millis));
    store.server(id).wall_clock.set(time);
}

/// Replaces the cart's items with `name` on the server `id` only, and returns the resulting
/// `DvvSet`, which that server would send to the other replicas next.
fn put_locally(store: &mut Store<Cart>, id: &str, name: &'static str) -> Cart {
    let context = store.cart_on(id).write_context();
    store.change_locally(id, &context, Change::Put(name)).unwrap()
}

/// Chooses the value to show, as the documentation of `DvvSet` does.
fn winner(set: &Cart) -> Option<&Item> {
    set.values().max_by_key(|value| value.stamp)
}

/// Drops all siblings on server `id` except the one with the latest stamp. This is a deliberate
/// mistake, which can lose data.
fn drop_losers(store: &mut Store<Cart>, id: &str) {
    let cart = &mut store.server(id).disk.get_mut(&CART).unwrap().entry;
    let (dot, item) = cart.siblings().max_by_key(|(_, item)| item.stamp).unwrap();
    *cart = Cart::from_parts(cart.context().clone(), [(*dot, item.clone())]).unwrap();
}
