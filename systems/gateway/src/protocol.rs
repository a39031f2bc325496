//! The rules of HTTP, TLS, and gRPC that the gateway follows.

pub(crate) mod attempt_error;
pub(crate) mod client;
pub(crate) mod error_page;
pub(crate) mod grpc;
pub(crate) mod headers;
pub(crate) mod path;
pub(crate) mod problem;
pub(crate) mod request_id;
pub(crate) mod socket;
pub(crate) mod tls;
