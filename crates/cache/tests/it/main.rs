//! The integration tests of `voussoir-cache`, in one binary.
#![cfg(feature = "std")]

mod auto_traits;
mod claims;
mod composition;
mod config;
mod expiry;
mod ledger;
mod loads;
mod oracle;
mod reentry;
mod refresh;
mod store;
mod stress;
mod support;
mod traces;
