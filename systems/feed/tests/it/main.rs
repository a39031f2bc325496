//! The integration tests of `feed`. When run through `.ci/with-servers`, most of them use two nodes
//! with PostgreSQL, Redis, and S3.

mod attacks;
mod clients;
mod conformance;
mod deletion;
mod faults;
mod frozen;
mod guide;
mod login;
mod media;
mod oracle;
mod parameters;
mod polling;
mod posts;
mod ranking;
mod scale;
mod stored_media;
mod support;
