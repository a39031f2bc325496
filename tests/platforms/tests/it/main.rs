//! Tests that run on several platforms, including JavaScript hosts.

mod known_answers;
mod real_time;
#[cfg(target_os = "unknown")]
mod web;

type TestResult = Result<(), Box<dyn std::error::Error>>;

fn four_ids_per_millisecond() -> voussoir::idgen::Layout {
    voussoir::idgen::Layout::new(45, 10, 2).unwrap()
}
