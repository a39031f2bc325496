//! All SQL of the system, for SQLite and PostgreSQL alike. The tables are in the directory `migrations`.
//!
//! A function that takes a `Db` is complete by itself. One that takes a [`TreeTx`] is a step of its caller's
//! transaction, and its statements get the parameters `:owner` and `:now` from there.

/// Selects the path `:path` and everything below it, as one range of an index. `0` is the character after `/`.
macro_rules! subtree {
    () => {
        subtree!(":path")
    };
    ($first:literal) => {
        concat!(
            " owner = :owner and path >= ",
            $first,
            " and path < :path || '0' and (path = :path or path > :path || '/') "
        )
    };
}

/// Is true for a row of `chunks` that a version uses.
macro_rules! chunk_is_used {
    () => {
        " exists(select 1 from parts where parts.owner = chunks.owner and parts.chunk = chunks.hash) "
    };
}

pub(crate) mod chunks;
pub(crate) mod files;
pub(crate) mod holds;
pub(crate) mod locks;
pub(crate) mod loose_objects;
pub(crate) mod owners;
pub(crate) mod parts;
pub(crate) mod shares;
mod tree_tx;
pub(crate) mod versions;

use common::db::{Db, DbError, Schema};
use common::{Error, Options, accounts};

pub(crate) use self::tree_tx::TreeTx;

const SCHEMA: Schema = Schema::new("files", &[include_str!("../migrations/1.sql")]);

const BYTE_ORDER: Schema =
    Schema::new("files-postgres", &[include_str!("../migrations/postgres.sql")]);

type Result<T, E = DbError> = std::result::Result<T, E>;

pub(crate) async fn open(options: &Options) -> Result<Db, Error> {
    let is_postgres = options.store.as_ref().is_some_and(|url| url.starts_with("postgres"));
    let mut schemas = vec![SCHEMA, accounts::SCHEMA];
    schemas.extend(is_postgres.then_some(BYTE_ORDER));
    options.open_db("files", &schemas).await
}
