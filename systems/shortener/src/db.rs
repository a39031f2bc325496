//! All SQL of the system, for SQLite and PostgreSQL alike. The tables are in the directory
//! `migrations`.
//!
//! A function that takes a `Db` runs on its own, while one that takes a `Tx` is a step in its
//! caller's transaction.

pub(crate) mod clicks;
pub(crate) mod codes;
pub(crate) mod counts;
pub(crate) mod domains;
pub(crate) mod links;
pub(crate) mod search;
pub(crate) mod tags;

use common::db::{DbError, Schema, Sql, sql};

use crate::link::Domain;

pub(crate) const SCHEMA: Schema = Schema::new("shortener", &[include_str!("../migrations/1.sql")]);

type Result<T> = std::result::Result<T, DbError>;

/// The filters that lists of links and of clicks share. Times are milliseconds since 1970, and both
/// are inclusive.
#[derive(Default)]
pub(crate) struct Scope {
    pub(crate) since: Option<i64>,
    pub(crate) until: Option<i64>,
    pub(crate) domain: Option<Domain>,
}

/// A page of a list. Shlink's API numbers its pages, so pagination cannot use a cursor.
#[derive(Clone, Copy)]
pub(crate) struct Page {
    pub(crate) size: i64,
    /// The page number, starting at 1.
    pub(crate) number: i64,
}

impl Page {
    fn limit(self) -> Sql {
        sql!("limit :size offset :offset", size = self.size, offset = (self.number - 1) * self.size)
    }
}
