//! The integration tests of `voussoir-sim`, in one binary. Each module checks one topic.

mod chart;
mod common;
mod config;
mod determinism;
mod facts;
mod http;
mod ingredients;
mod messages;
mod odd_clients;
mod properties;
mod shrinking;
mod summary;
