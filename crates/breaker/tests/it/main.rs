//! The integration tests of `voussoir-breaker`, in one binary. Each module tests one part. Numbers
//! in brackets refer to our collection of the cases that other libraries test.

mod backoff;
mod breaker;
#[cfg(feature = "std")]
mod bulkhead;
mod common;
#[cfg(all(feature = "std", feature = "tokio"))]
mod composition;
#[cfg(all(feature = "serde", feature = "std"))]
mod config;
mod control;
mod hedge;
#[cfg(feature = "std")]
mod observe;
mod oracle;
#[cfg(feature = "std")]
mod policy;
#[cfg(feature = "std")]
mod registry;
mod retry;
mod retry_budget;
mod stress;
mod timeout;
mod traits;
mod windows;
