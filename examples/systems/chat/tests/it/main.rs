//! Tests of the program `chat`, as clients see it.

mod abuse;
mod access;
mod clients;
mod faults;
mod messages;
mod push;
mod scale;
mod socket;
mod support;
