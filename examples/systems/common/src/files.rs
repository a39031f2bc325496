//! The files in the data folder: backups, and complete databases after a stop.
//!
//! SQLite keeps its newest writes in a second file, `NAME.db-wal`. So a plain copy of `NAME.db` lacks them.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::Command;

use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions, Connection};

use crate::Error;

/// Moves all writes into the main files of the SQLite databases. `store` is the option `--store`.
pub(crate) async fn checkpoint(data: &Path, store: Option<&str>) -> Result<(), Error> {
    for database in databases(data, store)? {
        let mut connection = database.connect().await?;
        let checkpoint = sqlx::query_scalar("pragma wal_checkpoint(truncate)");
        let is_busy: bool = checkpoint.fetch_one(&mut connection).await?;
        connection.close().await?;
        if is_busy {
            let file = database.get_filename().display();
            tracing::warn!("{file} is still in use: copy it only with `--backup`");
        }
    }
    Ok(())
}

/// Copies the database and all other files to a new folder, also while the system runs.
pub(crate) async fn backup(data: &Path, store: Option<&str>, target: &Path) -> Result<(), Error> {
    let mut folder = DirBuilder::new();
    // A backup contains keys.
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut folder, 0o700);
    folder
        .create(target)
        .map_err(|error| format!("cannot create the folder {}: {error}", target.display()))?;
    let copied = copy_all(data, store, &target.canonicalize()?).await;
    if copied.is_err() {
        // Half a backup must not look like a backup.
        fs::remove_dir_all(target)?;
    }
    copied.map_err(|error| format!("cannot back up {}: {error}", data.display()).into())
}

async fn copy_all(data: &Path, store: Option<&str>, target: &Path) -> Result<(), Error> {
    if data.canonicalize().is_ok_and(|data| target.starts_with(data)) {
        return Err("the backup must be outside of the data folder".into());
    }
    let databases = databases(data, store)?;
    if let Some(url) = store.filter(|url| url.starts_with("postgres")) {
        dump(url, &target.join("postgres.sql"))?;
    } else if databases.is_empty() {
        return Err("the folder contains no SQLite database".into());
    }
    for database in databases {
        let copy = target.join(database.get_filename().file_name().unwrap_or_default());
        let vacuum = sqlx::query("vacuum into $1").bind(copy.to_str().ok_or("invalid path")?);
        vacuum.execute(&mut database.connect().await?).await?;
        let mut copy = SqliteConnectOptions::new().filename(copy).connect().await?;
        sqlx::query("delete from epoch").execute(&mut copy).await?;
        copy.close().await?;
    }
    // After the database, because systems store a file before the row that refers to it.
    for path in entries(data)? {
        if !has_extension(&path, &["db", "db-wal", "db-shm"]) {
            copy_into(&path, target)?;
        }
    }
    Ok(())
}

fn dump(url: &str, file: &Path) -> Result<(), Error> {
    let options = ["--no-owner", "--exclude-table-data=epoch", "--file"];
    let dump = Command::new("pg_dump").args(options).arg(file).arg(url).status();
    let status = dump.map_err(|error| format!("cannot run `pg_dump`: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("`pg_dump` failed ({status})").into()) }
}

/// Copies a file or a folder into a folder.
fn copy_into(source: &Path, folder: &Path) -> io::Result<()> {
    let copy = folder.join(source.file_name().unwrap_or_default());
    if source.is_dir() {
        fs::create_dir(&copy)?;
        return entries(source)?.iter().try_for_each(|entry| copy_into(entry, &copy));
    }
    match fs::copy(source, &copy) {
        // The running system has just deleted the file.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        copied => copied.and_then(|_| File::open(copy)?.sync_all()),
    }
}

/// Returns the SQLite databases: the one of `--store`, or else all in the data folder.
fn databases(data: &Path, store: Option<&str>) -> Result<Vec<SqliteConnectOptions>, Error> {
    Ok(match store {
        Some(url) if url.starts_with("sqlite:") => {
            vec![url.parse::<SqliteConnectOptions>()?.create_if_missing(false)]
        }
        Some(_) => Vec::new(),
        None => {
            let files = entries(data)?.into_iter().filter(|path| has_extension(path, &["db"]));
            files.map(|file| SqliteConnectOptions::new().filename(file)).collect()
        }
    })
}

/// Returns the paths in a folder. A missing folder counts as empty.
fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|found| extensions.iter().any(|&extension| found == extension))
}
