//! A lookup in a cache, including the load of a missing value.
//!
//! We measure the time spent in the cache, and add a fixed time for each load. The result is the
//! mean over all traces, and over cache sizes of 1%, 5%, and 10% of a trace's keys.

use alloc::rc::Rc;
use core::cell::LazyCell;
use core::convert::Infallible;
use std::time::Instant;

use voussoir::cache::Cache;

use crate::harness::case::{Case, Computed, Figure};
use crate::harness::row::Unit;
use crate::hit_ratio::{KINDS, Kind, Trace};
use crate::inputs::{Inputs, mix, zipf_ranks};

const LOAD_NANOS: f64 = 100_000.0;

/// The caches that we compare voussoir with. We call their `get` and `insert` methods, because not
/// all of them have a method that loads a missing value.
const PEERS: [&str; 4] = ["quick_cache", "moka", "TinyUFO", "foyer"];

const OURS: Kind = Kind {
    name: "voussoir",
    build: |capacity| {
        let cache = Cache::<u64, ()>::new(capacity);
        Box::new(move |key| {
            let mut is_hit = true;
            let load = |_| {
                is_hit = false;
                Ok::<_, Infallible>(())
            };
            cache.get_or_load(&key, load).expect("the load cannot fail");
            is_hit
        })
    },
};

pub(super) fn case(inputs: &Inputs) -> Case {
    let directory = inputs.traces.clone();
    let keys = inputs.small;
    let source = if directory.is_some() { "recorded traces" } else { "made-up trace" };
    let traces = Rc::new(LazyCell::new(move || {
        directory.as_deref().map_or_else(|| vec![made_up(keys)], Trace::read_all)
    }));

    let figure = |kind: &'static Kind| {
        let traces = Rc::clone(&traces);
        Figure::new(kind.name, move || mean_nanos(kind, &traces))
    };

    Computed {
        name: format!("lookup with its misses, {source}"),
        unit: Unit::NanosPerOperation,
        ours: figure(&OURS),
        peers: KINDS.iter().filter(|kind| PEERS.contains(&kind.name)).map(figure).collect(),
    }
    .into()
}

fn made_up(keys: usize) -> Trace {
    let requests = zipf_ranks(keys, 1.0).take(10 * keys).map(|rank| mix(rank as u64));
    Trace { name: "made-up".to_owned(), keys: requests.collect(), unique: keys as u64 }
}

fn mean_nanos(kind: &Kind, traces: &[Trace]) -> f64 {
    let mut times = Vec::new();
    for trace in traces {
        for capacity in trace.capacities() {
            let start = Instant::now();
            let misses = 1.0 - trace.hit_ratio(kind, capacity) / 100.0;
            times.push(
                start.elapsed().as_nanos() as f64 / trace.keys.len() as f64 + misses * LOAD_NANOS,
            );
        }
    }
    times.iter().sum::<f64>() / times.len() as f64
}
