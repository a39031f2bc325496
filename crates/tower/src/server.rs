//! Middleware that protects a service from its clients. It refuses with responses, never errors.

pub(crate) mod bulkhead;
pub(crate) mod client_ip;
pub(crate) mod headers;
#[cfg(feature = "idempotency")]
pub(crate) mod idempotency;
pub(crate) mod no_effect;
pub(crate) mod rate_limit;
pub(crate) mod refusal;
mod slots;
pub(crate) mod timeout;
