//! Measures cases and reports the results.

pub mod board;
pub mod case;
pub mod child;
pub mod floor;
pub mod recorder;
pub mod report;
pub mod round;
pub mod row;
