//! Consistent copies of a database that is in use.
//!
//! SQLite keeps its newest writes in a second file, `NAME.db-wal`, so a plain copy of `NAME.db`
//! would miss them.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AnyConnection, ConnectOptions, Connection, Executor, SqliteConnection};
use url::{Url, form_urlencoded};

use super::Source;
use crate::Error;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

const REFERENCED_OBJECTS: &str = "select name from referenced_objects";

/// Moves the writes from SQLite's write-ahead log into its main file, so that a plain copy of a
/// stopped system's database is complete. Logs a warning if another connection prevents this.
pub(crate) async fn checkpoint(source: &Source) -> Result<(), Error> {
    let Ok(Database::Sqlite(database)) = Database::find(source) else { return Ok(()) };

    let mut connection = database.connect().await?;
    let checkpoint = sqlx::query_scalar("pragma wal_checkpoint(truncate)");
    let is_busy: bool = checkpoint.fetch_one(&mut connection).await?;
    connection.close().await?;

    if is_busy {
        let file = database.get_filename().display();
        tracing::warn!("{file} is still in use: copy it only with `--backup`");
    }
    Ok(())
}

pub(super) enum Database {
    Sqlite(Box<SqliteConnectOptions>),
    Postgres(String),
}

/// A copy of a database that has passed a check: SQLite's integrity check, or `is_complete_dump`
/// for PostgreSQL.
pub(super) struct Snapshot {
    /// The name of the file.
    pub(super) name: String,
    /// The names of the stored objects that rows in the copy refer to, or `None` if the database
    /// has no `referenced_objects` view to list them.
    pub(super) objects: Option<Vec<String>>,
}

impl Database {
    /// Returns the database that the options in `source` select. A missing database is not created.
    pub(super) fn find(source: &Source) -> Result<Self, Error> {
        let options = match source.store.as_deref() {
            Some(url) if url.starts_with("postgres") => return Ok(Self::Postgres(url.to_owned())),
            Some(url) => url.parse::<SqliteConnectOptions>()?.create_if_missing(false),
            None => SqliteConnectOptions::new().filename(source.data.join(sqlite_name(source))),
        };

        if !options.get_filename().is_file() {
            return Err(format!("there is no database {}", options.get_filename().display()).into());
        }
        Ok(Self::Sqlite(Box::new(options)))
    }

    /// Returns whether `path` is one of the files of this database.
    pub(super) fn has_file(&self, path: &Path) -> bool {
        let Self::Sqlite(options) = self else { return false };
        let (Ok(main), Ok(path)) = (options.get_filename().canonicalize(), path.canonicalize())
        else {
            return false;
        };

        let path = path.as_os_str().as_encoded_bytes();
        let ending = path.strip_prefix(main.as_os_str().as_encoded_bytes());
        matches!(ending, Some(b"" | b"-wal" | b"-shm" | b"-nodes"))
    }

    /// Copies the database into `directory`. The copy leaves out the row of the `epoch` table, so
    /// each database restored from it gets a new epoch, which tells clients that a restore has
    /// happened.
    pub(super) async fn copy_to(
        &self,
        directory: &Path,
        source: &Source,
    ) -> Result<Snapshot, Error> {
        let name = match self {
            Self::Sqlite(_) => sqlite_name(source),
            Self::Postgres(_) => "postgres.sql".to_owned(),
        };

        let objects = match self {
            Self::Sqlite(options) => copy_sqlite(options, &directory.join(&name)).await?,
            Self::Postgres(url) => dump_postgres(url, &directory.join(&name)).await?,
        };
        Ok(Snapshot { name, objects })
    }

    /// Returns the objects that the database refers to now.
    pub(super) async fn referenced_objects(&self) -> Result<Vec<String>, Error> {
        Ok(match self {
            Self::Sqlite(options) => {
                sqlx::query_scalar(REFERENCED_OBJECTS)
                    .fetch_all(&mut options.connect().await?)
                    .await?
            }
            Self::Postgres(url) => {
                sqlx::query_scalar(REFERENCED_OBJECTS).fetch_all(&mut connect(url).await?).await?
            }
        })
    }
}

/// Returns the name of the SQLite file that the system uses when `--store` is not set.
fn sqlite_name(source: &Source) -> String {
    format!("{}.db", source.system)
}

async fn copy_sqlite(
    original: &SqliteConnectOptions,
    file: &Path,
) -> Result<Option<Vec<String>>, Error> {
    let vacuum = sqlx::query("vacuum into $1").bind(file.to_str().ok_or("the path is not UTF-8")?);
    vacuum.execute(&mut original.connect().await?).await?;

    let mut copy = SqliteConnectOptions::new().filename(file).connect().await?;
    if has_table(&mut copy, "epoch").await? {
        copy.execute("delete from epoch").await?;
    }

    let verdict: String = sqlx::query_scalar("pragma integrity_check").fetch_one(&mut copy).await?;
    if verdict != "ok" {
        return Err(format!("the copy of the database is damaged: {verdict}").into());
    }

    let mut objects = None;
    if has_table(&mut copy, "referenced_objects").await? {
        objects = Some(sqlx::query_scalar(REFERENCED_OBJECTS).fetch_all(&mut copy).await?);
    }

    copy.close().await?;
    Ok(objects)
}

async fn has_table(connection: &mut SqliteConnection, name: &str) -> sqlx::Result<bool> {
    let select = sqlx::query_scalar("select count(*) from sqlite_schema where name = $1");
    select.bind(name).fetch_one(connection).await
}

async fn dump_postgres(url: &str, file: &Path) -> Result<Option<Vec<String>>, Error> {
    // Export this transaction's snapshot to `pg_dump`, so that the dump and the list of objects are
    // consistent with each other.
    let mut connection = connect(url).await?;
    connection.execute("begin isolation level repeatable read read only").await?;
    let select = "select pg_export_snapshot(), to_regclass('schemas') is not null, \
                  to_regclass('referenced_objects') is not null";

    let (snapshot, has_tables, has_objects): (String, bool, bool) =
        sqlx::query_as(select).fetch_one(&mut connection).await?;
    if !has_tables {
        return Err("the database of `--store` has no tables of this system".into());
    }

    // Pass the password in the environment, because every user of the machine can read a process's
    // arguments.
    let (url, password) = split_password(url)?;
    let mut dump = Command::new("pg_dump");
    dump.envs(password.map(|password| ("PGPASSWORD", password)));
    dump.args(["--no-owner", "--exclude-table-data=epoch", "--lock-wait-timeout=60000"]);
    dump.args(["--snapshot", &snapshot, "--file"]).arg(file).arg(url);

    let status = dump.status().map_err(|error| format!("cannot run `pg_dump`: {error}"))?;
    if !status.success() || !is_complete_dump(file)? {
        return Err(format!("`pg_dump` did not write a complete dump ({status})").into());
    }

    if !has_objects {
        return Ok(None);
    }
    Ok(Some(sqlx::query_scalar(REFERENCED_OBJECTS).fetch_all(&mut connection).await?))
}

/// Splits a PostgreSQL URL into the URL without its password, and the password. The password can be
/// in the userinfo or in a `password` query parameter.
fn split_password(url: &str) -> Result<(String, Option<String>), Error> {
    let mut url = Url::parse(url)?;
    let query = url.query().unwrap_or_default().to_owned();
    let (passwords, others): (Vec<_>, Vec<_>) =
        query.split('&').partition(|pair| pair.starts_with("password="));

    // Turn a password from the userinfo into a query parameter, so that both forms are decoded in
    // the same way. `+` and `&` are literal in the userinfo, so escape them.
    let in_front =
        url.password().map(|it| format!("password={}", it.replace('+', "%2B").replace('&', "%26")));
    let pair = passwords.last().copied().or(in_front.as_deref()).unwrap_or_default();

    let password = form_urlencoded::parse(pair.as_bytes()).next().map(|(_, it)| it.into_owned());

    // `set_password` only fails if the URL has no host, and such a URL has no password to remove.
    url.set_password(None).ok();
    url.set_query(Some(others.join("&")).filter(|it| !it.is_empty()).as_deref());
    Ok((url.into(), password))
}

async fn connect(url: &str) -> Result<AnyConnection, Error> {
    sqlx::any::install_default_drivers();
    let connection = tokio::time::timeout(CONNECT_TIMEOUT, AnyConnection::connect(url)).await;
    Ok(connection.map_err(|_| "the database does not respond")??)
}

/// Returns whether the file ends with the comment that `pg_dump` writes after a complete dump.
fn is_complete_dump(path: &Path) -> std::io::Result<bool> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(1024)))?;

    let mut end = Vec::new();
    file.read_to_end(&mut end)?;
    Ok(String::from_utf8_lossy(&end).contains("PostgreSQL database dump complete"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn split_password_removes_the_password_from_the_url() {
        for (url, rest, password) in [
            ("postgres:///db?host=/run", "postgres:///db?host=/run", None),
            ("postgres://ada:a+b&c%40@host/db", "postgres://ada@host/db", Some("a+b&c@")),
            ("postgres://host/db?password=a%26&b=c%20d", "postgres://host/db?b=c%20d", Some("a&")),
        ] {
            let expected = (rest.to_owned(), password.map(String::from));
            assert_eq!(super::split_password(url).unwrap(), expected);
        }
    }
}
