//! Tests of the layers with real servers and clients.

#[cfg(all(feature = "balance", feature = "reqwest-middleware", feature = "tonic"))]
mod client;
mod raw_codec;
#[cfg(all(feature = "idempotency", feature = "rules"))]
mod server;
mod sockets;
mod support;
