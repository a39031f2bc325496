//! Tests of the parts that all systems share.

mod accounts;
mod channel;
mod guard;
mod jobs;
mod objects;
mod resp;
mod server;
mod signals;
mod sqlx_errors;
mod store;
