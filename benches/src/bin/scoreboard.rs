//! Compares voussoir with similar crates and prints a table. Missing a goal does not make the
//! program fail.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use voussoir_benches::area::{AREAS, Area, growth, instructions};
use voussoir_benches::harness::report::Report;
use voussoir_benches::harness::round::Plan;
use voussoir_benches::harness::{board, row};
use voussoir_benches::inputs::Inputs;

/// Compares voussoir with similar crates.
#[derive(Debug, Parser)]
struct Options {
    /// Run only this area; can be repeated
    #[arg(long, value_name = "NAME", value_parser = find)]
    area: Vec<&'static Area>,
    /// Run only the cases whose name contains this text
    #[arg(long, value_name = "TEXT", default_value = "")]
    case: String,
    /// Run a few short rounds to check that everything works, skipping HTTP servers, instruction
    /// counts, and the largest tables
    #[arg(long)]
    quick: bool,
    /// Like --quick, but also with tiny tables, whose figures mean nothing
    #[arg(long)]
    smoke: bool,
    /// Also write the rows to this file, as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Compare hit ratios on the recorded cache traces in this directory
    #[arg(long, value_name = "DIR")]
    traces: Option<PathBuf>,
    /// Use the recorded search queries in this directory for the trie benchmarks
    #[arg(long, value_name = "DIR")]
    queries: Option<PathBuf>,
    /// Internal to the `growth` benchmarks: print the memory use of one table, and exit
    #[arg(long, hide = true, num_args = 2, value_names = ["TABLE", "KEYS"])]
    resident_bytes: Vec<String>,
    /// Internal to the `instructions` benchmarks: run one implementation in one case, and exit
    #[arg(long, hide = true, num_args = 2, value_names = ["CASE", "CONTESTANT"])]
    run_contestant: Vec<usize>,
}

fn main() -> ExitCode {
    match run(Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run(mut options: Options) -> Result<(), String> {
    if let [table, keys] = &options.resident_bytes[..] {
        let keys = keys.parse().map_err(|_| format!("invalid keys {keys:?}: expected a number"))?;
        println!("{}", growth::resident_bytes(table, keys)?);
        return Ok(());
    }
    if let [case, contestant] = options.run_contestant[..] {
        return instructions::run_contestant(case, contestant);
    }

    if options.area.is_empty() {
        options.area.extend(AREAS);
    }

    let quick = options.quick || options.smoke;
    let plan = if quick { Plan::QUICK } else { Plan::FULL };
    let sizes = if options.smoke { Inputs::TINY } else { Inputs::FULL };
    let inputs = Inputs { quick, traces: options.traces, queries: options.queries, ..sizes };

    println!(
        "{}; medians of {} builds with {} rounds of {:?}",
        row::machine(),
        plan.builds,
        plan.rounds,
        plan.length
    );

    let mut rows = Vec::new();
    for area in options.area {
        let found = board::run(area, &inputs, plan, &options.case);
        let title = format!("{}: {}", area.name, area.about);
        print!("{}", Report { title: &title, rows: &found });
        rows.extend(found);
    }

    let Some(path) = options.json else { return Ok(()) };
    row::write(&path, &rows).map_err(|error| format!("cannot write {}: {error}", path.display()))
}

fn find(name: &str) -> Result<&'static Area, String> {
    AREAS.iter().find(|area| area.name == name).ok_or_else(|| {
        let names: Vec<_> = AREAS.iter().map(|area| area.name).collect();
        format!("expected one of {}", names.join(", "))
    })
}
