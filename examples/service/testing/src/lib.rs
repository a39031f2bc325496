//! Starts, kills, and restarts programs in tests, and runs clients that others wrote.
//!
//! By default, each test has its own SQLite file. If `TEST_STORE` contains the address of a PostgreSQL
//! server, each test creates a database there instead. `TEST_REDIS` contains the address of a Redis server.
//! `TEST_OBJECTS` names a bucket of S3.

// As in a test, everything that fails here panics.
#![allow(clippy::missing_panics_doc)]
#![forbid(unsafe_code)]

use std::time::{Duration, Instant};

mod clients;
mod faults;
mod load;
mod program;

pub use clients::{client, has_python, installed, program, python, require};
pub use faults::{FakeClock, SmallDisk};
pub use load::{Load, load};
pub use program::{Data, Program};

/// Waits until a condition holds, for at most 20 seconds.
pub async fn until<F: Future<Output = bool>>(what: &str, condition: impl Fn() -> F) {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < Duration::from_secs(20), "waited in vain until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
