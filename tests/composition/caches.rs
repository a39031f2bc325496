//! `Cache` and `CacheLayer` in front of a simulated database, compared with the same service
//! without a cache.
//!
//! voussoir-sim generates and runs the faults, and checks the `NoHarm` and `Recovery` properties.
//! This module adds what matters only with a cache: keys, lifetimes, writes, and a database that
//! could not handle the traffic without the cache.

mod pool;
mod pool_loads;
mod pool_pages;
mod stacks;
mod workload;

use std::env;
use std::ops::Range;

use test_support::size;
use voussoir_sim::{Call, Check, Cluster, Property};

use self::workload::Workload;

/// Returns the seeds to run. Set `VOUSSOIR_SEEDS=300..600`, for example, to choose others.
fn seeds() -> Range<u64> {
    let Ok(range) = env::var("VOUSSOIR_SEEDS") else {
        // The default range `90..120` includes seed 104, which fails if `CacheLayer` does not merge
        // concurrent requests for the same key.
        return size(90..120, 0..300);
    };
    let (start, end) = range.split_once("..").expect("a range such as 300..600");
    start.parse().unwrap()..end.parse().unwrap()
}

/// Asserts that at most 1% of the seeds violate a property.
///
/// Also prints the excused seeds, which exceed a limit but do not count as violations. In those
/// simulations, the database keeps working on canceled queries, and the service fails at least as
/// often without a cache.
fn simulate<C>(new_client: fn(Workload, Cluster) -> C)
where
    C: AsyncFn(Call) -> bool + 'static,
{
    let mut violations = Vec::new();
    let mut excused = Vec::new();

    for seed in seeds() {
        let (workload, scenario) = workload::draw(seed);
        let others =
            Property::ALL.iter().filter(|it| !matches!(it, Property::NoHarm | Property::Recovery));
        let scenario = others.fold(scenario, |scenario, &property| scenario.allow(property));
        let report = scenario.run(|database| new_client(workload, database)).unwrap();

        if report.checks().iter().any(|check| check.found > check.allowed) {
            println!("{report}\n{workload:?}\n");
            let is_violation = report.checks().iter().any(Check::is_violation);
            if is_violation { &mut violations } else { &mut excused }.push(seed);
        }
    }

    println!("seeds {:?}: violations {violations:?}, excused {excused:?}", seeds());
    assert!(100 * violations.len() <= seeds().count(), "violations in the seeds {violations:?}");
}

#[test]
fn a_cache_has_the_no_harm_and_recovery_properties_in_99_percent_of_simulations() {
    simulate(stacks::cache);
}

#[test]
fn cache_layer_has_the_no_harm_and_recovery_properties_in_99_percent_of_simulations() {
    simulate(stacks::layer);
}
