//! Tests of the program `notify`. With PostgreSQL, each test runs two nodes.

mod access;
mod clients;
mod faults;
mod inbox;
mod providers;
mod receiver;
mod rules;
mod scale;
mod system;
