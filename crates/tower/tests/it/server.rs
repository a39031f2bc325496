//! Tests of the server layers.

mod bulkhead;
#[cfg(feature = "cache")]
mod cache;
mod client_ip;
mod combinations;
mod grpc;
mod headers;
mod idempotency;
mod memory;
mod paths;
mod rate_limit;
mod rate_limit_options;
mod rules;
#[cfg(feature = "serde")]
mod rules_serde;
mod timeout;
