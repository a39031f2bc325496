//! Tests of the `files` program, as clients see it.

mod abuse;
mod access;
mod clients;
mod conflicts;
mod conformance;
mod failover;
mod faults;
mod frozen;
mod history;
mod model;
mod moves;
mod namesakes;
mod publishing;
mod quota;
mod saves;
mod scale;
mod storage;
mod support;
mod webdav;
