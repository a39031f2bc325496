//! Tests of the `common` crate, which has the code that the systems share.

mod accounts;
mod backup;
mod broadcast;
mod conformance;
mod db;
mod guard;
mod jobs;
mod limits;
mod media;
mod metrics;
mod objects;
mod page;
mod paths;
mod quota;
mod resp;
mod server;
mod sqlx_errors;
mod sqlx_returning;
