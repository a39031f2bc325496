//! Deterministic simulation testing for clients.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod arrivals;
mod baseline;
mod call;
mod chart;
mod cluster;
mod error;
mod fault;
mod generator;
mod health;
mod http;
mod ingredient;
mod judge;
mod limits;
mod membership;
mod neighbor;
mod property;
mod random;
mod report;
mod run;
mod runner;
mod scenario;
mod server;
mod shrink;
mod simulation;
mod time;
mod world;

pub use self::call::{Call, CallKind};
pub use self::cluster::{Cluster, ServerChange};
pub use self::error::{CheckError, ServerError};
pub use self::fault::{Fault, FaultKind};
pub use self::http::body::SimBody;
pub use self::ingredient::Ingredient;
pub use self::neighbor::Neighbor;
pub use self::property::{Check, Excuse, Property};
pub use self::random::Distribution;
pub use self::report::Report;
pub use self::run::Totals;
pub use self::scenario::Scenario;
pub use self::server::Server;
pub use self::simulation::Simulation;
pub use voussoir_core::ConfigError;
