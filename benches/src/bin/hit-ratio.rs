//! Replays recorded requests against caches, to find a suitable size and policy.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use voussoir_benches::hit_ratio::{KINDS, Kind, Trace, draw};

/// Replays recorded requests against caches and prints the hit ratios in percent.
///
/// Each request looks up a key, and inserts it if it is missing. Files that end in .u64 contain
/// little-endian 8-byte numbers, and other files contain one key per line. Both kinds can be
/// compressed with gzip (.gz).
#[derive(Debug, Parser)]
#[command(name = "hit-ratio")]
struct Options {
    /// Files with the recorded requests
    #[arg(required = true, value_name = "TRACE")]
    traces: Vec<PathBuf>,
    /// Comma-separated cache sizes, each in percent of a trace's distinct keys
    #[arg(long, value_delimiter = ',', default_value = "1,5,10")]
    sizes: Vec<f64>,
    /// Names of the caches to compare, separated by semicolons; the default is all of them
    #[arg(long, value_delimiter = ';', value_parser = find)]
    caches: Vec<&'static Kind>,
    /// Draw the curves to this SVG file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

fn find(name: &str) -> Result<&'static Kind, String> {
    KINDS.iter().find(|kind| kind.name == name).ok_or_else(|| format!("expected one of {KINDS:?}"))
}

fn main() -> ExitCode {
    let mut options = Options::parse();
    if options.caches.is_empty() {
        options.caches.extend(KINDS);
    }
    if let Err(error) = run(&options) {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run(options: &Options) -> io::Result<()> {
    let mut names: Vec<&str> = options.caches.iter().map(|kind| kind.name).collect();
    print_row("trace", "entries", names.iter().copied().chain(["optimum"]));

    let mut traces = Vec::new();
    let mut sums = vec![0.0; names.len() + 1];
    for path in &options.traces {
        let trace = Trace::read(path).map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", path.display()))
        })?;

        let mut rows = Vec::new();
        for size in &options.sizes {
            #[expect(clippy::cast_sign_loss, reason = "`max` makes it positive")]
            let capacity = (trace.unique as f64 * size / 100.0).round().max(1.0) as u64;
            let mut ratios: Vec<f64> =
                options.caches.iter().map(|kind| trace.hit_ratio(kind, capacity)).collect();
            ratios.push(trace.best_hit_ratio(capacity));
            print_row(
                &trace.name,
                &capacity.to_string(),
                ratios.iter().map(|ratio| format!("{ratio:.2}")),
            );
            sums.iter_mut().zip(&ratios).for_each(|(sum, ratio)| *sum += ratio);
            rows.push((capacity, ratios));
        }
        traces.push((trace.name, rows));
    }

    let count = (options.traces.len() * options.sizes.len()) as f64;
    print_row("mean", "", sums.iter().map(|sum| format!("{:.2}", sum / count)));
    if let Some(path) = &options.svg {
        names.push("optimum");
        std::fs::write(path, draw(&names, &traces))?;
    }
    Ok(())
}

fn print_row(trace: &str, entries: &str, cells: impl Iterator<Item = impl AsRef<str>>) {
    print!("{trace:<12} {entries:>8}");
    cells.for_each(|cell| print!(" {:>16}", cell.as_ref()));
    println!();
}
