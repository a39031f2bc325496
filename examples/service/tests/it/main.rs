//! Tests of the parts that all systems share.

mod channel;
mod jobs;
mod objects;
mod server;
mod signals;
mod store;
