//! All SQL of the system, for SQLite and PostgreSQL alike. The tables are in the directory `migrations`.
//!
//! A function that takes a `Db` is complete by itself. One that takes a `Tx` is a step of its caller's transaction. One
//! that returns `Sql` lets its caller run the statement, usually together with the one that enqueues its jobs.

pub(crate) mod deliveries;
pub(crate) mod digests;
pub(crate) mod inbox;
pub(crate) mod retention;
pub(crate) mod shares;
pub(crate) mod templates;
pub(crate) mod users;

use common::db::{DbError, Schema};

pub(crate) const SCHEMA: Schema = Schema::new("notify", &[include_str!("../migrations/1.sql")]);

type Result<T> = std::result::Result<T, DbError>;
