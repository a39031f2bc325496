//! Tests of the program over sockets, and of its rules.

mod clients;
mod conformance;
mod faults;
mod node;
mod proxies;
mod rules;
mod scale;
mod servers;
mod throttle;
