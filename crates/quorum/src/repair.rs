//! Lets replicas converge after some of them have missed writes, which a quorum allows.
//!
//! `hints` keeps writes for a replica that is down (hinted handoff), `merkle` finds the keys in
//! which two replicas differ (anti-entropy), and `tombstone` decides when a deletion may be
//! forgotten.

pub(crate) mod hints;
pub(crate) mod merkle;
pub(crate) mod tombstone;
