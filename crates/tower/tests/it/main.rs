//! Tests of the layers with real servers and clients.

#[cfg(feature = "reqwest")]
mod client;
mod raw_codec;
mod server;
mod sockets;
mod support;
