//! Fills in the benchmark tables of a Markdown page. A comment in front of each table says what the
//! table shows:
//!
//! ```text
//! <!-- scoreboard
//! AREA | CASE | LABEL
//! -->
//! ```
//!
//! The line after the comment `<!-- tally -->` counts the wins, ties, and losses.

use std::fmt::Write as _;

use voussoir_benches::harness::report::number;
use voussoir_benches::harness::row::Unit;

use crate::board::{Board, Rival, Row};

struct Line<'a> {
    label: String,
    row: &'a Row,
}

/// Fills the tables and the tally in `page` with the figures from `board`, and returns the new
/// text.
pub(crate) fn fill(page: &str, board: &Board) -> Result<String, String> {
    let mut filled = String::new();
    let mut lines = page.lines().peekable();

    while let Some(line) = lines.next() {
        let _ = writeln!(filled, "{line}");

        if line == "<!-- tally -->" {
            lines.next();
            let crates = board.tally(Rival::Crate);
            let _ = writeln!(filled, "**{crates}** {}", board.tally(Rival::Baseline));
        } else if line == "<!-- scoreboard" {
            let mut table = Vec::new();
            for line in lines.by_ref().take_while(|line| *line != "-->") {
                let _ = writeln!(filled, "{line}");
                table.push(parse(line, board)?);
            }

            // Skip the old table, and the blank lines around it.
            while lines.next_if(|line| line.is_empty() || line.starts_with('|')).is_some() {}
            let _ = write!(filled, "-->\n\n{}\n", markdown(&table));
        }
    }
    Ok(filled)
}

fn parse<'a>(line: &str, board: &'a Board) -> Result<Line<'a>, String> {
    let [area, case, label] = line.split(" | ").collect::<Vec<_>>()[..] else {
        return Err(format!("invalid row {line:?}: expected AREA | CASE | LABEL"));
    };
    let row =
        board.find(area, case).ok_or_else(|| format!("no run has the row {area} | {case}"))?;
    Ok(Line { label: label.to_owned(), row })
}

fn markdown(table: &[Line<'_>]) -> String {
    let mut markdown = String::from("| | voussoir | best other | ratio |\n|---|---|---|---|\n");
    for Line { label, row } in table {
        let ours = with_unit(row.ours, row.unit);
        let other = match (row.best, row.floor) {
            (Some(best), _) => format!("{} ({})", with_unit(best, row.unit), row.peer),
            (None, Some(floor)) => format!("none; the floor is {}", with_unit(floor, row.unit)),
            (None, None) => "none".to_owned(),
        };
        let ratio = row.cost_ratio().map_or_default(rounded);
        let _ = writeln!(markdown, "| {label} | {ours} | {other} | {ratio} |");
    }
    markdown
}

/// Writes a ratio with two decimals, unless that would round it to 0.
fn rounded(ratio: f64) -> String {
    if ratio < 0.005 { "below 0.01".to_owned() } else { format!("{ratio:.2}") }
}

fn with_unit(figure: f64, unit: Unit) -> String {
    match unit {
        Unit::NanosPerOperation if figure >= 1e6 => format!("{} ms", number(figure / 1e6)),
        Unit::NanosPerOperation if figure >= 1e3 => format!("{} µs", number(figure / 1e3)),
        Unit::NanosPerOperation => format!("{} ns", number(figure)),
        Unit::MegaOperationsPerSecond | Unit::MegaLookupsPerSecond => {
            format!("{} M/s", number(figure))
        }
        Unit::RequestsPerCpuSecond => format!("{} k/s", number(figure / 1e3)),
        Unit::BytesPerEntry => format!("{} bytes", number(figure)),
        Unit::InstructionsPerOperation => format!("{figure:.0}"),
        Unit::Percent => format!("{}%", number(figure)),
        _ => format!("{} {}", number(figure), unit.text()),
    }
}
