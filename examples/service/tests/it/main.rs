//! Tests of the parts that all systems share.

mod accounts;
mod channel;
mod guard;
mod jobs;
mod objects;
mod server;
mod signals;
mod store;
