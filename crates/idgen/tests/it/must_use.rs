//! Methods that return a changed copy must warn if their result is ignored. This file fails to
//! compile if one of those warnings is missing.

#![deny(unfulfilled_lint_expectations)]

use std::future::ready;
use std::time::Duration;

use voussoir_idgen::{Layout, Nanos, RangeAllocator, Snowflake, WorkerLease};

#[expect(dead_code, reason = "only the compiler checks this function")]
fn ignore_copies() {
    #[expect(unused_must_use)]
    Layout::TWITTER.with_epoch(Nanos::ZERO);

    #[expect(unused_must_use)]
    WorkerLease::new(0, 1, Nanos::ZERO, Nanos::MAX);

    #[expect(unused_must_use)]
    Snowflake::builder(Layout::TWITTER).worker(7);

    #[expect(unused_must_use)]
    RangeAllocator::builder(|n| ready(Ok::<_, ()>(0..n))).timeout(Duration::MAX);
}
