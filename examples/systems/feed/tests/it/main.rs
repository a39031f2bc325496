//! Tests of the program. With `.ci/with-servers`, they use two nodes on PostgreSQL, Redis, and S3.

mod attacks;
mod clients;
mod faults;
mod invalidation;
mod login;
mod media;
mod oracle;
mod posts;
mod ranking;
mod scale;
mod site;
