//! Tests of the layers with real servers and clients.

mod bulkhead;
#[cfg(feature = "cache")]
mod cache;
#[cfg(feature = "reqwest")]
mod client;
mod client_source;
mod combinations;
mod grpc;
mod headers;
mod idempotency;
mod memory;
mod paths;
mod rate_limit;
mod rate_limit_options;
mod raw_codec;
mod rules;
#[cfg(feature = "serde")]
mod rules_serde;
mod sockets;
mod support;
mod timeout;
