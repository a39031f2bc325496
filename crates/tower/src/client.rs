//! Middleware that protects a client from the services that it calls.

#[cfg(feature = "balance")]
pub(crate) mod balanced;
mod body_timeout;
pub(crate) mod classify;
pub(crate) mod error;
mod failure;
pub(crate) mod policy;
mod progress;
pub(crate) mod replay_body;
mod report;
#[cfg(feature = "reqwest")]
pub(crate) mod reqwest_service;
pub(crate) mod tracked_body;
