//! All SQL of the system, for SQLite and PostgreSQL alike. The tables are in the directory
//! `migrations`.
//!
//! A function that takes a `Db` runs on its own, while one that takes a `Tx` is a step in its
//! caller's transaction.

pub(crate) mod demo;
pub(crate) mod follows;
pub(crate) mod media;
pub(crate) mod notifications;
pub(crate) mod posts;
pub(crate) mod reactions;
pub(crate) mod settings;
pub(crate) mod timelines;
pub(crate) mod users;

use common::db::{DbError, Schema, Sql, sql};

use crate::ids::Window;

pub(crate) const SCHEMA: Schema = Schema::new(
    "feed",
    &[
        include_str!("../migrations/1.sql"),
        include_str!("../migrations/2.sql"),
        include_str!("../migrations/3.sql"),
    ],
);

type Result<T> = std::result::Result<T, DbError>;

/// Wraps a query that has an `id` column, so that it returns only the page that `window` selects.
fn page(list: Sql, window: Window) -> Sql {
    let Window { after, before, limit, is_forward } = window;

    let mut page = sql!("select * from (");
    page.push(list);

    page.push(sql!(") list where id > :after and id < :before order by id", after, before));
    page.push(sql!(if is_forward { "asc limit :limit" } else { "desc limit :limit" }, limit));
    page
}
