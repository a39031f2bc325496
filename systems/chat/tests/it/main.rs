//! Tests of the `chat` program, as clients see it.

mod abuse;
mod access;
mod attachments;
mod clients;
mod conformance;
mod failover;
mod faults;
mod frozen;
mod membership;
mod messages;
mod presence;
mod push;
mod scale;
mod snapshots;
mod socket;
mod stored_attachments;
mod support;
