//! Tests of the parts that all systems share.

mod channel;
mod jobs;
mod server;
mod signals;
mod store;
