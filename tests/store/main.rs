//! A replicated store that follows our pages, and the proof that it loses no acknowledged write,
//! and never shows a write that it has reported as failed.
//!
//! The store uses only the public API. To learn how to build your own, read these three files:
//!
//! * `store.rs` has the servers, with quorum reads, writes, and hints.
//! * `switch.rs` changes the nodes, with the numbered steps of the guide's chapter "Spread keys
//!   over nodes".
//! * `cart.rs` adds siblings, deletions, and the removal of tombstones.
//!
//! Wherever that code asks whether it `makes` a `Mistake`, skip the branch. Each mistake leaves out
//! one step or rule, so that a test can show what goes wrong without it.
//!
//! The other files test the store. `troubles.rs` generates random histories, `check.rs` judges what
//! the clients see, and `histories.rs` runs the two. Troubles that random histories rarely reach
//! have scripts in `scenes/`. Finally, `all_replicas.rs` tests a simpler store without quorums.

mod all_replicas;
mod cart;
mod check;
mod histories;
mod mistake;
mod scenes;
mod store;
mod switch;
mod troubles;

/// Returns the seeds of `count` histories, or of 20 times as many in the long run. Each
/// `VOUSSOIR_SEED` has its own histories.
fn seeds(count: usize) -> impl ExactSizeIterator<Item = u64> {
    let factor = if std::env::var_os("VOUSSOIR_LONG").is_some() { 20 } else { 1 };
    let mut random = fastrand::Rng::with_seed(test_support::seed());
    (0..factor * count).map(move |_| random.u64(..))
}
