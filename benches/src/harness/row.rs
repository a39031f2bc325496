//! The rows of the table of benchmark results (the scoreboard), and the JSON file they are written
//! to.

use alloc::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::thread;

use serde::{Deserialize, Serialize};

/// The unit of a row's figures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Unit {
    /// Nanoseconds per operation, with one thread.
    #[serde(rename = "ns/op")]
    NanosPerOperation,
    /// Million operations per second, of all threads together. More is better.
    #[serde(rename = "Mop/s")]
    MegaOperationsPerSecond,
    /// Million lookups per second in a large table, of all threads together. More is better.
    #[serde(rename = "Mget/s")]
    MegaLookupsPerSecond,
    /// Requests per CPU second of a server. More is better.
    #[serde(rename = "req/CPU s")]
    RequestsPerCpuSecond,
    /// Milliseconds.
    #[serde(rename = "ms")]
    Millis,
    /// Bytes per entry.
    #[serde(rename = "B/entry")]
    BytesPerEntry,
    /// Allocations per operation.
    #[serde(rename = "allocs/op")]
    AllocationsPerOperation,
    /// Instructions per operation.
    #[serde(rename = "instr/op")]
    InstructionsPerOperation,
    /// The load of the busiest node divided by the mean load.
    #[serde(rename = "peak/avg")]
    PeakToAverage,
    /// Percent.
    #[serde(rename = "%")]
    Percent,
}

impl Unit {
    /// Returns the unit as it is written in the table and in the file.
    pub fn text(self) -> &'static str {
        match self {
            Self::NanosPerOperation => "ns/op",
            Self::MegaOperationsPerSecond => "Mop/s",
            Self::MegaLookupsPerSecond => "Mget/s",
            Self::RequestsPerCpuSecond => "req/CPU s",
            Self::Millis => "ms",
            Self::BytesPerEntry => "B/entry",
            Self::AllocationsPerOperation => "allocs/op",
            Self::InstructionsPerOperation => "instr/op",
            Self::PeakToAverage => "peak/avg",
            Self::Percent => "%",
        }
    }

    /// Returns whether a higher value is better in this unit.
    pub fn is_rate(self) -> bool {
        matches!(
            self,
            Self::MegaOperationsPerSecond | Self::MegaLookupsPerSecond | Self::RequestsPerCpuSecond
        )
    }

    /// Returns whether `a` is better than `b`.
    pub fn is_better(self, a: f64, b: f64) -> bool {
        if self.is_rate() { a > b } else { a < b }
    }
}

/// One row of the scoreboard. Except for `invalid`, its fields are written to the JSON file under
/// the same names.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// The name of the group of benchmarks, such as `retry`.
    pub area: &'static str,
    /// The name of the benchmark, such as `first attempt succeeds`.
    pub case: String,
    /// The unit of the figures.
    pub unit: Unit,
    /// voussoir's result.
    pub ours: f64,
    /// The best result among the peers, which are the implementations that we compare with. It is
    /// null in the JSON file if there is no peer.
    pub best: f64,
    /// The name of the best peer.
    pub peer: String,
    /// `ours / best`, or null if there is no peer or the best is zero.
    pub ratio: Option<f64>,
    /// A baseline for comparison: the result for a minimal version of the task, such as only
    /// reading a clock.
    pub floor: Option<f64>,
    /// The goal that was set before the measurement.
    pub bar: String,
    /// Whether the goal in `bar` is met, or null if there is no goal.
    pub met: Option<bool>,
    /// The result of each peer, by name. Peers that are listed in `invalid` are left out.
    pub all: BTreeMap<String, f64>,
    /// The names of the implementations that gave wrong answers. Their times are invalid, because
    /// they measure the wrong code path.
    #[serde(skip)]
    pub invalid: Vec<String>,
}

impl Row {
    /// Creates a row and finds its best peer.
    pub fn new(
        area: &'static str,
        case: String,
        unit: Unit,
        ours: f64,
        peers: Vec<(String, f64)>,
    ) -> Self {
        let best =
            peers.iter().cloned().reduce(|a, b| if unit.is_better(b.1, a.1) { b } else { a });
        let (peer, best) = best.unwrap_or_else(|| (String::new(), f64::NAN));
        Self {
            area,
            case,
            unit,
            ours,
            best,
            peer,
            ratio: (best > 0.0).then(|| ours / best),
            floor: None,
            bar: String::new(),
            met: None,
            all: peers.into_iter().collect(),
            invalid: Vec::new(),
        }
    }
}

/// The content of the JSON results file.
#[derive(Debug, Serialize)]
struct File<'a> {
    machine: &'a str,
    rows: &'a [Row],
}

/// Writes the rows as JSON.
///
/// # Errors
///
/// Returns an error if the file cannot be written.
pub fn write(path: &Path, rows: &[Row]) -> io::Result<()> {
    let mut text = serde_json::to_string_pretty(&File { machine: &machine(), rows })?;
    text.push('\n');
    fs::write(path, text)
}

/// Describes the CPUs, the operating system, and the current load.
pub fn machine() -> String {
    let processors = thread::available_parallelism().map_or(1, usize::from);
    let cpu_info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpu_info
        .lines()
        .find(|line| line.starts_with("model name"))
        .and_then(|line| Some(line.split_once(':')?.1.trim()))
        .unwrap_or(std::env::consts::ARCH);
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = load.split(' ').next().unwrap_or_default();
    format!("{processors} × {model}, {}, load {load}", std::env::consts::OS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_results_file_has_exactly_the_documented_fields() {
        let peers = vec![("a".to_owned(), 4.0), ("b".to_owned(), 2.0)];
        let row = Row::new("core", "map".to_owned(), Unit::NanosPerOperation, 1.0, peers);
        assert_eq!(
            serde_json::to_string(&File { machine: "m", rows: &[row] }).unwrap(),
            concat!(
                r#"{"machine":"m","rows":[{"area":"core","case":"map","unit":"ns/op","ours":1.0,"#,
                r#""best":2.0,"peer":"b","ratio":0.5,"floor":null,"bar":"","met":null,"#,
                r#""all":{"a":4.0,"b":2.0}}]}"#
            )
        );
    }

    #[test]
    fn units_have_the_same_text_in_the_table_and_in_the_json_file() {
        for unit in [
            Unit::NanosPerOperation,
            Unit::MegaOperationsPerSecond,
            Unit::MegaLookupsPerSecond,
            Unit::RequestsPerCpuSecond,
            Unit::Millis,
            Unit::BytesPerEntry,
            Unit::AllocationsPerOperation,
            Unit::InstructionsPerOperation,
            Unit::PeakToAverage,
            Unit::Percent,
        ] {
            assert_eq!(serde_json::to_value(unit).unwrap(), unit.text());
        }
    }
}
