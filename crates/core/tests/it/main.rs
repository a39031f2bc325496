//! The integration tests of `voussoir-core`, in one binary.

mod auto_traits;
mod clocks;
mod duration;
mod failure_detector;
mod failure_window;
mod observer;
mod real_clock;
