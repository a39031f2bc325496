//! An interactive autocomplete demo, which shows the best completions for each query that you type.

use std::io::{self, BufRead, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use voussoir::trie::{Fold, Fuzzy, Hit, Index};
use voussoir_benches::completion::data;

/// Shows the best completions of what you type.
#[derive(Debug, Parser)]
struct Options {
    /// File with lines of string<TAB>weight, compressed if its name ends in .zst; the default is a
    /// list of made-up words
    file: Option<PathBuf>,
    /// Query to answer instead of reading from the terminal; can be repeated
    #[arg(long = "query", value_name = "TEXT")]
    queries: Vec<String>,
    /// Tolerate up to two typos, depending on the length of the query
    #[arg(long)]
    fuzzy: bool,
    /// Ignore case, diacritics, and the difference between full-width and half-width characters
    #[arg(long)]
    fold: bool,
    /// Find the words of the query anywhere and in any order
    #[arg(long, conflicts_with = "fuzzy")]
    words: bool,
    /// Number of completions to show
    #[arg(long, value_name = "N", default_value_t = 10)]
    top: usize,
}

fn main() -> ExitCode {
    if let Err(error) = run(&Options::parse()) {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run(options: &Options) -> Result<(), Box<dyn std::error::Error>> {
    let strings = match &options.file {
        Some(path) => {
            data::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?
        }
        None => data::made_up(500_000),
    };

    let start = Instant::now();
    let fold = if options.fold { Fold::ALL } else { Fold::NONE };
    let mut builder = Index::builder().fold(fold).terms(options.words);
    for (text, weight) in &strings {
        builder.add(text, *weight)?;
    }
    let index = builder.build()?;
    let megabytes = index.memory_bytes() as f64 / 1e6;
    eprintln!("{} strings, built in {:.2?}, {megabytes:.1} MB", index.len(), start.elapsed());

    for query in &options.queries {
        answer(&index, query, options);
    }
    if !options.queries.is_empty() {
        return Ok(());
    }

    let mut lines = io::stdin().lock().lines();
    loop {
        print!("> ");
        io::stdout().flush()?;
        match lines.next().transpose()? {
            Some(query) if !query.is_empty() => answer(&index, &query, options),
            _ => return Ok(()),
        }
    }
}

fn answer(index: &Index, query: &str, options: &Options) {
    let find = || -> Vec<Hit<'_>> {
        if options.words {
            return index.search(query).take(options.top).collect();
        }
        let fuzzy = if options.fuzzy { Fuzzy::auto() } else { Fuzzy::OFF };
        index.complete(query).fuzzy(fuzzy).take(options.top).collect()
    };

    // Search once without timing it, to load the index into the CPU's caches.
    find();
    let start = Instant::now();
    let hits = find();
    let time = start.elapsed();

    for hit in &hits {
        println!("  {:>14}  {}", hit.weight(), marked(hit));
    }
    println!("  {} completions of {query:?} in {time:.1?}", hits.len());
}

/// Puts the parts that match the query in brackets.
fn marked(hit: &Hit<'_>) -> String {
    let mut text = hit.display();
    for span in hit.spans().into_iter().rev() {
        text.insert(span.end, ']');
        text.insert(span.start, '[');
    }
    text
}
