//! The performance goals for the benchmarks. They are set before measuring, and are never adjusted
//! to fit a result.

use crate::harness::row::{Row, Unit};

/// A goal for a benchmark row. For a rate, the goal is a minimum, and for any other figure, it is a
/// maximum.
#[derive(Clone, Copy, Debug)]
enum Bar {
    /// A fixed limit, in the row's unit.
    Figure(f64),
    /// A multiple of the best result among the crates that we compare with (the peers).
    Times(f64),
    /// A time of at most 1.5 times the fastest competing crate's time, or that crate's time plus
    /// this many nanoseconds, whichever is larger. No service would notice a smaller difference,
    /// and a larger one suggests that we use the wrong data structure.
    Near(f64),
    /// The row is only informative, for example because no peer does the same work.
    NoGoal,
}

use Bar::{Figure, Near, NoGoal, Times};

/// The goals, each as a benchmark area, a pattern for row names, and the `Bar` to meet. In a
/// pattern, `*` matches any string. The first matching goal applies.
#[rustfmt::skip]
const GOALS: &[(&str, &str, Bar)] = &[
    ("tasks", "whole service, lookups",         Times(1.10)),
    ("tasks", "whole service, outgoing calls",  Times(1.0)),
    ("tasks", "gateway and nginx",              Times(0.8)),
    ("tasks", "gateway and *",                  NoGoal),
    ("tasks", "limited request *",              Times(1.1)),
    ("tasks", "protected call that succeeds",   Times(1.05)),
    ("tasks", "*",                              Times(1.0)),

    ("growth", "*10^7 keys, longest insertion", Times(1.0 / 3.0)),
    ("growth", "limiter, 10^7 keys, lookups",   Times(0.7)),
    ("growth", "*10^7 keys, lookups, 16 threads", Times(0.9)),
    ("growth", "*10^7 keys, memory",            Times(1.5)),

    ("instructions", "one key, with metrics",   Figure(700.0)),
    ("instructions", "one key deny, *",         Figure(330.0)),
    ("instructions", "limited request *",       Times(1.0)),

    ("breaker", "closed, against failsafe",     Times(0.3)),
    ("breaker", "closed, against recloser",     Times(2.0)),
    ("breaker", "closed, against the simplest failsafe", NoGoal),
    ("breaker", "open, against failsafe",       Times(0.5)),
    ("breaker", "bulkhead, acquire and release", Times(0.75)),
    ("breaker", "bulkhead, acquire and release, 2 threads", Times(1.0)),
    // These rows have no goal, because the implementation that they compare with does less: it
    // gives each key a fixed share, and never forgets a key.
    ("breaker", "bulkhead, 1000 keys*",         NoGoal),
    ("tower", "bulkhead, against the same yield", Times(1.1)),
    // These rows have no goal, because they only show the overhead of `BulkheadLayer` yielding once
    // to the runtime.
    ("tower", "bulkhead, against no yield",     NoGoal),
    ("tower", "bulkhead, the yield in a runtime", NoGoal),

    ("ratelimit", "one key *, defaults",        Times(0.8)),
    ("ratelimit", "keyed *u64, defaults",       Times(1.0)),
    ("ratelimit", "keyed *String, defaults",    Times(0.65)),
    ("ratelimit", "reserve and settle*, allocations", Figure(0.0)),
    // These rows compare a reservation with one of our own checks.
    ("ratelimit", "reserve and settle*",        Times(2.5)),
    // These rows have no goal, because they compare us with limiters that have no keys, or our
    // algorithms with each other.
    ("ratelimit", "direct *",                   NoGoal),
    ("ratelimit", "algorithm *",                NoGoal),
    ("redis", "server time of a check",         Times(1.5)),
    ("redis", "*",                              NoGoal),
    ("idgen", "20-bit sequence, std clock",     Times(1.1)),

    ("cache", "hit, defaults",                  Times(1.15)),
    ("cache", "churn, defaults",                Times(1.4)),
    ("cache", "misses on recorded traces",      Figure(54.6)),
    ("cache", "misses of W-TinyLFU on recorded traces", Figure(54.0)),
    ("cache", "misses on traces of services",   Figure(34.0)),

    ("trie", "prefixes of long strings, mean",  Times(3.0)),

    ("features", "live search box, * rows changed", Times(1.6)),
    ("features", "live search box, change, 10 times *", Times(3.0)),
    ("features", "live search box, change, *",  Figure(150_000.0)),
];

/// Finds the goal for a row, and stores in the row both the goal and whether it is met. Does
/// nothing if the row has no goal.
pub fn judge(row: &mut Row) {
    let goal = GOALS.iter().find(|(area, name, _)| *area == row.area && matches(name, &row.case));
    let bar = match (goal, row.unit) {
        (Some(&(.., bar)), _) => bar,
        // The default goal for throughput is four million operations per second. That is enough,
        // because even with the cheapest HTTP requests, 64 cores serve at most 3.8 million requests
        // per second.
        (None, Unit::MegaOperationsPerSecond) => Figure(4.0),
        (None, Unit::NanosPerOperation) if !row.all.is_empty() => {
            Near(if row.area == "tower" { 60.0 } else { 25.0 })
        }
        (None, _) => return,
    };

    let (limit, text) = match bar {
        NoGoal => return,
        Figure(limit) => (limit, limit.to_string()),
        Times(times) => (row.best * times, format!("{times:.2}× best")),
        Near(nanos) => {
            ((row.best * 1.5).max(row.best + nanos), format!("1.5× best or best + {nanos}"))
        }
    };

    let (sign, is_met) =
        if row.unit.is_rate() { ('≥', row.ours >= limit) } else { ('≤', row.ours <= limit) };
    row.bar = format!("{sign} {text}");
    row.met = Some(is_met && row.invalid.is_empty());
}

/// Returns whether `name` matches `pattern`, which can contain one `*` that matches any string.
fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((start, end)) => name
            .strip_prefix(start)
            .is_some_and(|rest| rest.rsplit_once(end).is_some_and(|(_, tail)| tail.is_empty())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::area::AREAS;
    use crate::harness::board::row_names;
    use crate::inputs::Inputs;

    fn is_met(area: &'static str, case: &str, unit: Unit, ours: f64, peer: f64) -> bool {
        let mut row = Row::new(area, case.to_owned(), unit, ours, vec![("peer".to_owned(), peer)]);
        judge(&mut row);
        row.met.unwrap()
    }

    #[test]
    fn every_goal_matches_an_existing_benchmark_row() {
        let inputs = Inputs { traces: Some("never read".into()), ..Inputs::TINY };
        for area in AREAS {
            let names = row_names(&(area.cases)(&inputs));
            for (_, pattern, _) in GOALS.iter().filter(|(name, ..)| *name == area.name) {
                assert!(
                    names.iter().any(|name| matches(pattern, name)),
                    "{}: {pattern}",
                    area.name
                );
            }
        }
    }

    #[test]
    fn an_asterisk_in_a_row_pattern_matches_any_text() {
        assert!(matches("map *hasher", "map u64, std hasher"));
        assert!(matches("hit*", "hit"));
        assert!(!matches("map *hasher", "map u64, std hasher, 2 threads"));
        assert!(!matches("hit", "hits"));
    }

    #[test]
    fn default_goals_allow_being_slightly_slower_than_the_peer_except_in_the_tasks_area() {
        for (area, peer, most) in [
            ("cache", 10.0, 35.0),
            ("tower", 10.0, 70.0),
            ("cache", 100.0, 150.0),
            ("tasks", 10.0, 10.0),
        ] {
            assert!(is_met(area, "case", Unit::NanosPerOperation, most, peer));
            assert!(!is_met(area, "case", Unit::NanosPerOperation, most + 0.1, peer));
        }
    }

    #[test]
    fn a_rate_that_is_too_low_or_nan_misses_its_goal() {
        let gateway =
            |ours| is_met("tasks", "gateway and nginx", Unit::RequestsPerCpuSecond, ours, 100.0);
        assert_eq!([81.0, 79.0, f64::NAN].map(gateway), [true, false, false]);
    }
}
