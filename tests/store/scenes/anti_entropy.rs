//! Two replicas' Merkle trees must differ if one has missed a change, and must be equal otherwise.

use voussoir::quorum::{MerkleTree, Quorum};

use super::{add, assert_committed, new_store, ring_of, while_down};
use crate::cart::{Cart, Change};
use crate::store::{Key, Store};

#[test]
fn merkle_trees_reveal_a_missed_deletion_only_if_they_hash_the_version_bytes() {
    let mut store = new_store(None);
    add(&mut store, "a", "milk");
    assert_committed(while_down(&mut store, "c", |store| store.overwrite("a", Change::Delete)));

    let version_bytes: Bytes = Cart::version_bytes;
    assert_ne!(
        tree(&store, "a", |_| true, version_bytes),
        tree(&store, "c", |_| true, version_bytes)
    );

    let clock: Bytes = |cart| cart.context().to_bytes();
    assert_eq!(tree(&store, "a", |_| true, clock), tree(&store, "c", |_| true, clock));
}

#[test]
fn nodes_in_sync_have_equal_merkle_trees_only_over_the_keys_that_they_share() {
    let ring = ring_of(["a", "b", "c", "d", "e"]);
    let mut store = Store::new(&ring, Quorum::majority(3).unwrap(), None);
    for key in 0..100 {
        assert_committed(store.write("a", key, Cart::new()));
    }

    let is_shared = |key| {
        let plan = store.plan(&store.rings, key);
        plan.nodes().iter().filter(|id| *id == "a" || *id == "b").count() == 2
    };
    assert!((0..100).any(is_shared));

    let bytes: Bytes = Cart::version_bytes;
    assert_eq!(tree(&store, "a", is_shared, bytes), tree(&store, "b", is_shared, bytes));
    assert_ne!(tree(&store, "a", |_| true, bytes), tree(&store, "b", |_| true, bytes));
}

/// A function that returns the bytes that a tree hashes for a cart.
type Bytes = fn(&Cart) -> Vec<u8>;

/// Builds a Merkle tree of a server's keys, including a key only if `covers` returns `true` for it.
fn tree(store: &Store<Cart>, id: &str, covers: impl Fn(Key) -> bool, bytes: Bytes) -> MerkleTree {
    let mut tree = MerkleTree::new(2, *b"shared by nodes!").unwrap();
    for (&key, row) in store.servers[id].disk.iter().filter(|(key, _)| covers(**key)) {
        let hash = tree.hash(&[key], &bytes(&row.entry));
        tree.update(store.rings.current.hash(&[key]), None, Some(hash));
    }
    tree
}
