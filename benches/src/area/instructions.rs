//! The number of instructions in some of the timed cases, as counted by Valgrind's callgrind.
//!
//! Unlike times, these counts do not depend on what else the machine does. They include the
//! overhead of the loop around the operation, and of this program's allocator, which counts
//! allocations.

use std::fs;

use super::{Area, ratelimit, tower};
use crate::harness::case::{Case, Computed, Contestant, Span, Timed};
use crate::harness::child;
use crate::harness::row::Unit;
use crate::inputs::Inputs;

/// The benchmarks that count instructions.
pub const AREA: Area = Area { name: "instructions", about: "counted by callgrind", cases };

/// The benchmark cases whose instructions are counted. Each compares voussoir with the first of the
/// other crates in that case.
const CASES: [fn() -> Timed; 3] =
    [ratelimit::with_metrics, ratelimit::denied_at_a_real_rate, || {
        tower::limited_request(&Inputs::FULL)
    }];

/// The number of warm-up operations, which is enough for each client in a case to make its first
/// request.
const WARM_UP: usize = 100_000;
const OPERATIONS: usize = 10_000;

fn cases(inputs: &Inputs) -> Vec<Case> {
    if inputs.quick {
        return Vec::new();
    }

    let row = |(index, case): (usize, Timed)| {
        let both = move || Ok([count(index, 0)?, count(index, 1)?]);
        Computed::try_pair(&case.name, Unit::InstructionsPerOperation, case.peers[0].name(), both)
            .into()
    };
    CASES.into_iter().map(|case| case()).enumerate().map(row).collect()
}

/// Returns the number of instructions per operation for one contestant, which is voussoir or
/// another crate.
fn count(case: usize, contestant: usize) -> Result<f64, String> {
    let profile = tempfile::NamedTempFile::new().map_err(|error| error.to_string())?;
    let callgrind = [
        "valgrind",
        "--quiet",
        "--tool=callgrind",
        "--toggle-collect=*::run_counted*",
        &format!("--callgrind-out-file={}", profile.path().display()),
    ];
    child::run(&callgrind, &["--run-contestant", &case.to_string(), &contestant.to_string()])?;

    let profile = fs::read_to_string(profile).map_err(|error| error.to_string())?;
    let total = profile.lines().find_map(|line| line.strip_prefix("totals: ")?.parse::<f64>().ok());
    let total = total.filter(|total| *total > 0.0).ok_or("callgrind has counted nothing")?;
    Ok(total / OPERATIONS as f64)
}

/// Runs one contestant, in the process that callgrind watches. Contestant 0 is voussoir.
///
/// # Errors
///
/// Returns an error if there is no such contestant, or if it gives wrong answers.
pub fn run_contestant(case: usize, contestant: usize) -> Result<(), String> {
    let case = CASES.get(case).ok_or(format!("no case {case}"))?();
    let contestant = case.contestants().nth(contestant).ok_or(format!("no peer {contestant}"))?;

    let mut yes = 0;
    allocation_counter::opt_out(|| {
        contestant.run(Span { first: 0, count: WARM_UP });
        yes = run_counted(contestant);
    });

    let expected = if case.answer { OPERATIONS as u64 } else { 0 };
    if yes == expected { Ok(()) } else { Err(format!("{} gave wrong answers", contestant.name())) }
}

/// Runs the operations that are counted. callgrind selects this function by its name, so it must
/// not be inlined.
#[inline(never)]
fn run_counted(contestant: &Contestant) -> u64 {
    // Without `black_box`, this would become a tail call, and callgrind could miss the end of this
    // function.
    core::hint::black_box(contestant.run(Span { first: WARM_UP, count: OPERATIONS }))
}
