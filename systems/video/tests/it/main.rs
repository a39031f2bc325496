//! The integration tests of `video`. With PostgreSQL, one node takes the requests and another one
//! transcodes.

mod access;
mod clients;
mod conformance;
mod failover;
mod faults;
mod files;
mod memory;
mod playback;
mod reactions;
mod rejections;
mod saga;
mod scale;
mod scheduling;
mod support;
mod tools;
mod uploads;
