//! Plays a scenario in simulated time. The model only records what happens, and leaves the verdict
//! to `judge`.
//!
//! `runner` sends each `call` of the `arrivals` through the user's client, or through the
//! `baseline`, to a `server` of the `cluster`. A server may shed load with a `bulkhead`. All of
//! them share the `world`, and the result is a `run`.

mod arrivals;
pub(crate) mod baseline;
pub(crate) mod bulkhead;
pub(crate) mod call;
pub(crate) mod cluster;
pub(crate) mod run;
pub(crate) mod runner;
pub(crate) mod server;
mod world;
