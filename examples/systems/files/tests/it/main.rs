//! Tests of the program `files`, as clients see it.

mod abuse;
mod access;
mod clients;
mod conflicts;
mod faults;
mod scale;
mod storage;
mod support;
mod webdav;
