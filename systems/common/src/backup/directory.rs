//! Writes the backup directory atomically, so that it appears either complete or not at all.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::Error;

/// The file that marks an unfinished backup. The running backup holds a lock on it.
const MARK: &str = "INCOMPLETE";

/// Returns an error if `data` is an unfinished backup, so that a system does not start from it.
pub(crate) fn refuse_incomplete(data: &Path) -> Result<(), Error> {
    if data.join(MARK).exists() {
        return Err(format!("{} is an incomplete backup: use another one", data.display()).into());
    }
    Ok(())
}

/// A backup that is still being written. Dropping this value deletes the unfinished directory.
pub(super) struct Incomplete {
    path: PathBuf,
    target: PathBuf,
    _lock: File,
}

impl Incomplete {
    /// Creates `TARGET.incomplete`, which must be outside of the `sources`.
    pub(super) fn create(target: &Path, sources: &[PathBuf]) -> Result<Self, Error> {
        let target = std::path::absolute(target)?;
        let (Some(parent), Some(name), false) =
            (target.parent(), target.file_name(), target.exists())
        else {
            return Err("it exists, expected a new directory".into());
        };

        let target = parent.canonicalize()?.join(name);
        if let Some(source) =
            sources.iter().flat_map(|it| it.canonicalize()).find(|it| target.starts_with(it))
        {
            return Err(format!("it must be outside of {}", source.display()).into());
        }

        let path = target.with_added_extension("incomplete");
        // Remove the remains of an earlier attempt, but only if the directory has the marker file.
        // Without the marker, it could hold someone else's data.
        if let Ok(mark) = File::open(path.join(MARK)) {
            mark.try_lock().map_err(|_| "another backup is writing to it")?;
            fs::remove_dir_all(&path)?;
        }

        let mut builder = DirBuilder::new();
        // Make the directory private, because a backup contains secret keys.
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder
            .create(&path)
            .map_err(|error| format!("cannot create {}: {error}", path.display()))?;

        let lock = File::create(path.join(MARK))?;
        lock.try_lock()?;
        Ok(Self { path, target, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Syncs everything to disk, and only then renames the directory.
    pub(super) fn finish(self) -> io::Result<()> {
        sync_tree(&self.path)?;
        fs::remove_file(self.path.join(MARK))?;
        sync(&self.path)?;

        fs::rename(&self.path, &self.target)?;
        self.target.parent().map_or(Ok(()), sync)
    }
}

impl Drop for Incomplete {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.path).ok();
    }
}

/// Copies a file or a directory. Skips special files, an unreadable `lost+found`, and files that
/// are deleted meanwhile, and adds them to `left_out` with the reason.
pub(super) fn copy_tree(
    source: &Path,
    copy: &Path,
    left_out: &mut Vec<(PathBuf, &'static str)>,
) -> io::Result<()> {
    let copied = fs::metadata(source).and_then(|metadata| {
        if metadata.is_dir() {
            fs::create_dir(copy)?;
            for entry in entries(source)? {
                copy_tree(&entry, &copy.join(entry.file_name().unwrap_or_default()), left_out)?;
            }
        } else if metadata.is_file() {
            fs::copy(source, copy)?;
        } else {
            left_out.push((source.to_owned(), "not a regular file"));
        }
        Ok(())
    });

    match copied {
        // The root of a file system has a `lost+found` directory that only root can read, so skip
        // it instead of failing.
        Err(error)
            if error.kind() == ErrorKind::PermissionDenied && source.ends_with("lost+found") =>
        {
            left_out.push((source.to_owned(), "a directory of the file system"));
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::NotFound && !source.exists() => {
            left_out.push((source.to_owned(), "deleted during the backup"));
            Ok(())
        }
        copied => copied,
    }
}

/// Returns the paths in a directory. A missing directory counts as empty.
pub(super) fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

fn sync_tree(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        entries(path)?.iter().try_for_each(|entry| sync_tree(entry))?;
    }
    sync(path)
}

fn sync(path: &Path) -> io::Result<()> {
    // Only sync on Unix, because other operating systems cannot open a directory as a file.
    if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) }
}
