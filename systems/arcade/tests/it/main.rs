//! End-to-end tests that run the arcade's program.

mod clients;
mod discovery;
mod faults;
mod scale;
mod support;
mod tour;
mod usage;
