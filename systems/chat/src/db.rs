//! All SQL of the system, for SQLite and PostgreSQL alike. The tables are in the directory
//! `migrations`.
//!
//! A function that takes a `Db` runs on its own, while one that takes a `Tx` is a step in its
//! caller's transaction.
//!
//! A transaction that adds a message or changes a conversation's members first locks the
//! conversation's row, and holds that lock until the commit. Messages and membership changes
//! therefore become visible in a single order.

pub(crate) mod attachments;
pub(crate) mod blocks;
pub(crate) mod conversations;
pub(crate) mod failovers;
pub(crate) mod former_members;
pub(crate) mod members;
pub(crate) mod messages;
pub(crate) mod pushes;
pub(crate) mod runs;

use common::db::{DbError, Schema};

pub(crate) const SCHEMA: Schema = Schema::new(
    "chat",
    &[
        include_str!("../migrations/1.sql"),
        include_str!("../migrations/2.sql"),
        include_str!("../migrations/3.sql"),
    ],
);

/// The number of items per page in the paginated lists of conversations, departures, and
/// attachments.
const PAGE: u32 = 100;

type Result<T> = std::result::Result<T, DbError>;
