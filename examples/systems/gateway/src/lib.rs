//! An API gateway built with voussoir: it limits clients, balances load, and shows the traffic live.
//!
//! ```no_run
//! # async fn run() -> Result<(), gateway::Error> {
//! use gateway::{Config, Gateway};
//!
//! let gateway = Gateway::start(Config::load("gateway.toml".as_ref())?).await?;
//! println!("listening on {}", gateway.address());
//! gateway.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! A request takes this way through the code:
//!
//! 1. `outbound`, `path`, and `headers` prepare the request for an upstream, and `router` finds its route.
//! 2. `auth` and `client` find out who sends it.
//! 3. `route` passes it through its layers: `limits`, `cache`, retries, and the choice of an upstream by `cluster`.
//! 4. `upstream` sends it over a connection of its `pool`, and `response` returns the response.
//! 5. `record` reports it to the metrics, the logs, and the console.
//!
//! Meanwhile, `health` checks the upstreams, and `console` serves the dashboard, the metrics, and the
//! commands for operators. `discovery` lets servers register there.

#![forbid(unsafe_code)]

mod affinity;
mod attempt;
mod auth;
mod cache;
mod call;
mod call_metrics;
mod check;
pub mod cli;
mod client;
mod cluster;
mod cluster_observer;
mod commands;
pub mod config;
mod config_file;
mod connections;
mod console;
mod dashboard;
mod demo;
mod discovery;
mod entry;
mod explain;
mod failure;
mod faults;
mod finish;
mod grpc;
mod headers;
mod health;
mod inbound;
mod intake;
mod invalid;
mod issuer;
mod leases;
mod limits;
mod listener;
mod members;
mod metrics;
mod outbound;
mod own_answer;
mod pace;
mod path;
mod plan;
mod pool;
mod problem;
mod proxy;
mod recent;
mod record;
mod request_body;
mod request_id;
mod request_log;
mod response;
#[cfg(unix)]
mod restart;
mod route;
mod router;
mod send_timeout;
mod server;
mod socket;
mod state;
mod tls;
mod token;
mod upload;
mod upstream;
mod upstream_body;
mod warnings;
mod websocket;

pub use call_metrics::Calls;
pub use common::Error;
pub use config::Config;
pub use demo::{Demo, Traffic};
pub use server::Gateway;
