//! Benchmarks reading the clock, which most calls into the library do.

use std::time::Instant;

use voussoir::time::Clock;

use super::Area;
use crate::harness::case::{Case, Timed};
use crate::harness::floor::reading;
use crate::inputs::Inputs;

/// The benchmarks of the clock.
pub const AREA: Area = Area { name: "core", about: "the clock", cases };

fn cases(_: &Inputs) -> Vec<Case> {
    let clock = Clock::system();
    let ours = reading("voussoir", move || clock.now());
    vec![Timed::new("Clock now", ours, vec![reading("Instant::now", Instant::now)]).single().into()]
}
