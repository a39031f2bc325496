//! Tests of the parts that all systems share.

mod accounts;
mod channel;
mod guard;
mod jobs;
mod metrics;
mod objects;
mod resp;
mod server;
mod sqlx_errors;
mod store;
