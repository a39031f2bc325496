//! Direct access to the files in an object directory, including those that the `object_store` crate
//! does not see.
//!
//! `object_store` writes an object to `NAME#1`, and then renames that file to `NAME`. If a crash
//! leaves the temporary file behind, `object_store` neither lists nor deletes it.

use std::fs::{self, DirEntry};
use std::io::{ErrorKind, Result};
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use super::{Layout, MARK};

/// Deletes the objects and half-written files below `prefix` whose names fit `layout`, and then the
/// directories that are empty.
pub(super) fn delete_all(root: &Path, prefix: &str, layout: Layout) -> Result<()> {
    let _ = walk(root, prefix, &mut |name, file| {
        if layout.contains(final_name(name)) {
            fs::remove_file(file.path())?;
        }
        Ok(ControlFlow::<()>::Continue(()))
    })?;

    delete_if_empty(&root.join(prefix));
    Ok(())
}

pub(super) fn delete_unfinished(root: &Path, layout: Layout, age: Duration) -> Result<()> {
    let _ = walk(root, "", &mut |name, file| {
        let is_unfinished = final_name(name) != name && layout.contains(final_name(name));
        if is_unfinished && file.metadata()?.modified()?.elapsed().unwrap_or_default() >= age {
            fs::remove_file(file.path())?;
        }
        Ok(ControlFlow::<()>::Continue(()))
    })?;
    Ok(())
}

/// Returns the name of some file below `root` other than the ownership marker `MARK`, or `None` if
/// there is none.
pub(super) fn any_file(root: &Path) -> Result<Option<String>> {
    let found = walk(root, "", &mut |name, _| {
        Ok(if final_name(name) == MARK {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(name.to_owned())
        })
    });
    Ok(found?.break_value())
}

fn final_name(name: &str) -> &str {
    match name.rsplit_once('#') {
        Some((object, number)) if number.parse::<u32>().is_ok() => object,
        _ => name,
    }
}

/// Visits the entries below a prefix that are not directories, until `visit` returns `Break`. Does
/// not follow the symbolic links that it finds.
fn walk<T>(
    root: &Path,
    prefix: &str,
    visit: &mut dyn FnMut(&str, &DirEntry) -> Result<ControlFlow<T>>,
) -> Result<ControlFlow<T>> {
    let Some(entries) = unless_gone(fs::read_dir(root.join(prefix)))? else {
        return Ok(ControlFlow::Continue(()));
    };

    for entry in entries {
        let entry = entry?;
        let name = format!("{prefix}/{}", entry.file_name().to_string_lossy());
        let name = name.trim_start_matches('/');

        let visited = match entry.file_type() {
            // Skip `lost+found`, which even an empty file system has, and which only root can read.
            Ok(_) if name == "lost+found" => continue,
            Ok(kind) if kind.is_dir() => walk(root, name, visit),
            Ok(_) => visit(name, &entry),
            Err(error) => Err(error),
        };

        if let Some(found @ ControlFlow::Break(_)) = unless_gone(visited)? {
            return Ok(found);
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Deletes the empty directories in a tree, including `directory` itself. Errors are ignored,
/// because a leftover directory does no harm.
fn delete_if_empty(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            delete_if_empty(&entry.path());
        }
    }
    let _ = fs::remove_dir(directory);
}

/// Turns the error for a missing file into `None`, because other tasks rename and delete files
/// concurrently.
fn unless_gone<T>(result: Result<T>) -> Result<Option<T>> {
    result.map(Some).or_else(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => Ok(None),
        _ => Err(error),
    })
}
