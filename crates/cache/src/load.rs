//! The state of loads, of which there is at most one per key.
//!
//! The first caller that misses a key leads its load, and the others wait for the result. A shard's
//! lock protects both its entries and its table of loads, so looking up a key and joining its load is
//! one step, and so is storing a value and ending its load.
//!
//! Nobody waits for a leader that cannot make progress:
//!
//! | The leader | Then |
//! |---|---|
//! | panics, or its future is dropped | the first waiter that is polled loads |
//! | is a future that is between two polls | a blocked thread loads, because the future may need that thread |
//! | is a future that was woken and is not polled for 5 ms | the first waiter that is polled loads |

mod cycles;
mod error;
mod outcome;
mod table;
mod waiters;

#[cfg(all(test, voussoir_shuttle))]
pub(crate) use cycles::prepare;
pub(crate) use cycles::{Blocked, block_on, block_on_for};
pub use error::LoadError;
pub(crate) use outcome::{Failure, Load, Outcome};
pub(crate) use table::LoadTable;
pub(crate) use waiters::{KeyChange, Ticket, Turn, Waiter, Waiters};
