//! `Cache` in front of a simulated database, compared with the same service without a cache.
//!
//! voussoir-sim generates and runs the faults, and checks the `NoHarm` and `Recovery` properties.
//! This module adds what matters only with a cache: keys, lifetimes, writes, and a database that
//! could not handle the traffic without the cache.

mod pool;
mod pool_loads;
mod stacks;
mod workload;

use std::env;
use std::ops::Range;

use test_support::size;

use self::workload::simulate;

/// Returns the seeds to run. Set `VOUSSOIR_SEEDS=300..600`, for example, to choose others.
fn seeds() -> Range<u64> {
    let Ok(range) = env::var("VOUSSOIR_SEEDS") else {
        return size(90..120, 0..300);
    };
    let (start, end) = range.split_once("..").expect("a range such as 300..600");
    start.parse().unwrap()..end.parse().unwrap()
}

#[test]
fn a_cache_has_the_no_harm_and_recovery_properties_in_99_percent_of_simulations() {
    simulate(seeds(), stacks::cache);
}
