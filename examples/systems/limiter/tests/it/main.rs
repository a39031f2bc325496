//! Tests of the program, over sockets.

mod clients;
mod faults;
mod node;
mod rules;
mod scale;
mod servers;
mod throttle;
