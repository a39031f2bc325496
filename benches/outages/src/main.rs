//! Plays the same simulated outages with voussoir and with comparable crates, and prints the table of docs/COMPARE.md.
//!
//! All clients have the same timeout for an attempt. They retry only idempotent calls, and calls that no server has
//! executed.

mod simulated_recloser;
#[path = "../../../examples/simulate/stack.rs"]
#[expect(dead_code, reason = "the comparison has one stack for all seeds")]
mod stack;
mod with_backon;
mod with_tower;

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::resume_unwind;
use std::thread;
use std::time::Duration;

use tokio::time::timeout;
use voussoir::balance::Algorithm;
use voussoir::breaker::CircuitBreaker;
use voussoir_sim::{ConfigError, Ingredient, Property, Report, Scenario, Simulation};

use self::stack::Stack;

/// Do not tune the rules of voussoir on these seeds.
const SEEDS: Range<u64> = 1_000_000..1_000_300;

/// The stack on the page of `Balanced`.
const VOUSSOIR: Stack = Stack {
    algorithm: Algorithm::LeastConnections,
    retry: true,
    breaker: true,
    by_hash: false,
    tick: None,
};

type Play = fn(&Scenario) -> Result<Report, ConfigError>;

const CLIENTS: &[(&str, Play)] = &[
    ("no protection", |scenario| {
        scenario.run(|cluster| {
            async move |call| timeout(cluster.timeout(), cluster.call(call)).await == Ok(Ok(()))
        })
    }),
    ("backon + recloser", |scenario| scenario.run(with_backon::client)),
    ("tower", |scenario| scenario.run(|cluster| with_tower::client(&cluster))),
    ("voussoir", |scenario| scenario.run(|cluster| VOUSSOIR.client(&cluster))),
    ("voussoir, classic breaker", |scenario| {
        let breaker = CircuitBreaker::builder().failure_rate(0.5).open_for(Duration::from_secs(60));
        scenario.run(|cluster| VOUSSOIR.client_with(&cluster, breaker.clone()))
    }),
];

/// The sums of one client over all seeds.
#[derive(Debug, Default, PartialEq)]
struct Column {
    calls: u64,
    failed: u64,
    attempts: u64,
    waited: Duration,
    applies: BTreeMap<Property, u32>,
    violated: BTreeMap<Property, u32>,
    violating_seeds: u32,
}

impl Column {
    fn measure(play: Play, seeds: Range<u64>) -> Result<Self, ConfigError> {
        // These ingredients are about quotas and batches, and the other clients have no rate limit of their own.
        let simulation = Simulation::new()
            .all_ingredients()
            .ingredient(Ingredient::RateLimit, 0.0)
            .ingredient(Ingredient::WorkerPool, 0.0)
            .ingredient(Ingredient::LimitedResource, 0.0);
        let mut column = Self::default();
        for seed in seeds {
            column.add(&play(&simulation.scenario(seed)?)?);
        }
        Ok(column)
    }

    fn add(&mut self, report: &Report) {
        let totals = report.client();
        self.calls += totals.calls;
        self.failed += totals.failed;
        self.attempts += totals.attempts;
        self.waited += totals.waited;

        for check in report.checks() {
            *self.applies.entry(check.property).or_default() += 1;
            *self.violated.entry(check.property).or_default() += u32::from(check.is_violation());
        }
        self.violating_seeds += u32::from(report.violations().next().is_some());
    }

    fn per_call(&self, sum: f64) -> f64 {
        sum / self.calls as f64
    }
}

fn main() -> Result<(), ConfigError> {
    let columns = thread::scope(|scope| {
        let threads: Vec<_> = CLIENTS
            .iter()
            .map(|&(_, play)| scope.spawn(move || Column::measure(play, SEEDS)))
            .collect();
        let results =
            threads.into_iter().map(|it| it.join().unwrap_or_else(|panic| resume_unwind(panic)));
        results.collect::<Result<Vec<_>, _>>()
    })?;

    let row = |name: &str, cell: &dyn Fn(&Column) -> String| {
        println!("| {name} | {} |", columns.iter().map(cell).collect::<Vec<_>>().join(" | "));
    };

    let names: Vec<_> = CLIENTS.iter().map(|&(name, _)| name).collect();
    println!("| | {} |", names.join(" | "));
    println!("|---|{}", "---|".repeat(names.len()));
    row("failed calls", &|it| format!("{:.1}%", 100.0 * it.per_call(it.failed as f64)));
    row("attempts per call", &|it| format!("{:.2}", it.per_call(it.attempts as f64)));
    row("mean latency", &|it| format!("{:.0} ms", 1e3 * it.per_call(it.waited.as_secs_f64())));

    let name = format!("seeds that violate any property, of {}", SEEDS.count());
    row(&name, &|it| it.violating_seeds.to_string());
    // Only the scenario decides whether a property applies, so the count is the same in each column.
    for (property, applies) in &columns[0].applies {
        row(&format!("`{property}`, of {applies}"), &|it| it.violated[property].to_string());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_gives_the_same_figures_each_time() {
        for &(name, play) in CLIENTS {
            let measure = || Column::measure(play, 0..2).unwrap();
            assert_eq!(measure(), measure(), "{name}");
        }
    }
}
