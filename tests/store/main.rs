//! A replicated store that is built as our documentation describes. The tests check that it loses
//! no acknowledged write, and never shows a write that it has reported as failed.
//!
//! The store uses only the public API. To learn how to build your own, read these three files:
//!
//! * `store.rs` has the servers, with quorum reads, writes, and hints.
//! * `switch.rs` changes the nodes, with the numbered steps of the guide's chapter "Spread keys
//!   over nodes".
//! * `cart.rs` adds siblings, deletions, and the removal of tombstones.
//!
//! As you read, skip the branches that depend on `makes(Mistake::…)`. Each `Mistake` skips a step
//! or breaks a rule, so that a test can show what then goes wrong.
//!
//! The other files test the store. `troubles.rs` generates random histories, `check.rs` checks what
//! the clients see, and `histories.rs` combines the two. Situations that random histories rarely
//! reach are scripted in `scenes/`. Finally, `all_replicas.rs` tests a simpler store without
//! quorums.

mod all_replicas;
mod cart;
mod check;
mod histories;
mod mistake;
mod scenes;
mod store;
mod switch;
mod troubles;

/// Returns the seeds for `count` histories, or for 20 times as many if `VOUSSOIR_LONG` is set. Each
/// value of `VOUSSOIR_SEED` gives different histories.
fn seeds(count: usize) -> impl ExactSizeIterator<Item = u64> {
    let factor = test_support::size(1, 20);
    let mut random = fastrand::Rng::with_seed(test_support::seed());
    (0..factor * count).map(move |_| random.u64(..))
}
