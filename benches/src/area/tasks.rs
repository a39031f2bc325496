//! Benchmarks of complete tasks, such as a call with retries and a circuit breaker. They compare
//! voussoir with the best combination of other crates, and the gateway with other proxies. All
//! crates use their default clocks and hashers.

pub(super) mod calls;
mod lookup;
mod servers;

use super::{Area, tower, trie};
use crate::harness::case::Case;
use crate::inputs::Inputs;

/// The benchmarks of whole tasks and services.
pub const AREA: Area = Area { name: "tasks", about: "whole tasks, and whole services", cases };

fn cases(inputs: &Inputs) -> Vec<Case> {
    let mut cases = vec![
        lookup::case(inputs),
        tower::limited_request(inputs).into(),
        calls::succeeding(),
        calls::with_metrics(),
        calls::retried(),
        calls::failing(),
        trie::ten_completions(inputs),
    ];
    if !inputs.quick {
        cases.extend(servers::cases());
    }
    cases
}
