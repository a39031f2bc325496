//! Deletes the files that `object_store` does not see.
//!
//! It writes `NAME#1`, and then renames the file to `NAME`. After a crash, it neither lists nor deletes the
//! first file.

use std::fs::{self, DirEntry};
use std::io::{ErrorKind, Result};
use std::path::Path;
use std::time::Duration;

pub(super) fn delete_all(folder: &Path) -> Result<()> {
    unless_gone(fs::remove_dir_all(folder))
}

pub(super) fn delete_unfinished(folder: &Path, unchanged_for: Duration) -> Result<()> {
    let visit = |entry: DirEntry| {
        if entry.file_type()?.is_dir() {
            delete_unfinished(&entry.path(), unchanged_for)?;
        } else if entry.file_name().as_encoded_bytes().contains(&b'#')
            && entry.metadata()?.modified()?.elapsed().unwrap_or_default() >= unchanged_for
        {
            fs::remove_file(entry.path())?;
        }
        Ok(())
    };
    fs::read_dir(folder)?.try_for_each(|entry| unless_gone(entry.and_then(visit)))
}

/// Other tasks rename and delete files at the same time.
fn unless_gone(result: Result<()>) -> Result<()> {
    result.or_else(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => Ok(()),
        _ => Err(error),
    })
}
