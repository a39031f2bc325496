//! All SQL of the system, for SQLite and PostgreSQL alike. The tables are in the directory
//! `migrations`.
//!
//! A function that takes a `Db` runs on its own, while one that takes a [`TreeTx`] is a step in its
//! caller's transaction. `TreeTx` binds the `:owner` and `:now` parameters in each statement.

/// Expands to an SQL condition that matches `:path` and everything below it, with a single index
/// range. The range ends at `:path || '0'` because `0` is the character after `/`.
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

/// Expands to a query for the ids of what was deleted from the folder `:folder`, at any depth. That
/// folder is at `:path`, or is deleted itself.
macro_rules! deleted_content {
    () => {
        concat!(
            " with recursive content(file) as (
                  select file from trash where owner = :owner and folder in array(
                      select :folder union all select file from files where",
            subtree!(),
            "         and kind = 'folder' and (select file from trash
                          where owner = :owner and file = :folder) is null)
                  union all
                  select trash.file from content cross join trash
                  where trash.owner = :owner and trash.folder = content.file)
              select file from content "
        )
    };
}

/// Expands to an SQL condition that is true for a row of `chunks` if some file version uses that
/// chunk.
macro_rules! chunk_is_used {
    () => {
        " exists(select 1 from parts
                 where parts.owner = chunks.owner and parts.chunk = chunks.hash) "
    };
}

/// Expands to the columns of `versions` that make up an `Entry`.
macro_rules! version_columns {
    () => {
        " seq as version, file, path, kind, content, size, modified, at, '[]' as properties "
    };
}

pub(crate) mod chunks;
pub(crate) mod files;
pub(crate) mod history;
pub(crate) mod holds;
pub(crate) mod locks;
pub(crate) mod loose_objects;
pub(crate) mod owners;
pub(crate) mod parts;
pub(crate) mod shares;
pub(crate) mod trash;
mod tree_tx;
pub(crate) mod versions;

use common::db::{Db, DbError, Schema};
use common::{Error, Options, accounts};

pub(crate) use self::tree_tx::TreeTx;

const SCHEMA: Schema = Schema::new(
    "files",
    &[
        include_str!("../migrations/1.sql"),
        include_str!("../migrations/2.sql"),
        include_str!("../migrations/3.sql"),
    ],
);

const BYTE_ORDER: Schema = Schema::new(
    "files-postgres",
    &[include_str!("../migrations/postgres.sql"), include_str!("../migrations/postgres-2.sql")],
);

type Result<T, E = DbError> = std::result::Result<T, E>;

pub(crate) async fn open(options: &Options) -> Result<Db, Error> {
    let is_postgres = options.store.as_ref().is_some_and(|url| url.starts_with("postgres"));
    let mut schemas = vec![SCHEMA, accounts::SCHEMA];
    schemas.extend(is_postgres.then_some(BYTE_ORDER));
    options.open_db("files", &schemas).await
}
