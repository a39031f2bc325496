//! Tests of the cache alone, mostly in paused time. `tests/it/cache.rs` tests it in a gateway.

mod bodies;
mod clients;
mod collapsing;
#[cfg(target_os = "linux")]
mod growth;
mod head;
mod histories;
mod invalidation;
mod memory;
mod origin;
mod recovery;
mod rules;
mod scans;
mod secrets;
mod simulation;
mod stale;
mod validation;
mod variants;
