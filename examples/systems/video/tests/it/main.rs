//! Tests of the program `video`. With PostgreSQL, one node takes the requests and another one transcodes.

mod access;
mod clients;
mod faults;
mod files;
mod memory;
mod playback;
mod reactions;
mod saga;
mod scale;
mod support;
mod tools;
mod turns;
mod uploads;
