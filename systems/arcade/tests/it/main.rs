//! Tests of the whole arcade, as a program.

mod clients;
mod discovery;
mod faults;
mod scale;
mod support;
mod tour;
mod usage;
