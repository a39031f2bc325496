//! Tests of the server layers.

#[cfg(feature = "actix-web")]
mod actix;
mod bulkhead;
#[cfg(feature = "cache")]
mod cache;
mod check;
mod client_ip;
mod combinations;
mod grpc;
mod headers;
mod idempotency;
mod leaky_queue;
mod memory;
mod paths;
mod rate_limit;
mod rate_limit_options;
#[cfg(unix)]
mod real_routers;
mod rules;
#[cfg(feature = "serde")]
mod rules_serde;
mod spellings;
mod timeout;
