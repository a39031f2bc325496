//! The temporary directory in which ffmpeg works. A worker holds a file lock on its directory, so a
//! directory that is not locked has been abandoned.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use common::disk;
use common::objects::is_hex;
use common::quota::MIN_SIZE;
use tokio::task::spawn_blocking;

use crate::ffmpeg::ORIGINAL;
use crate::ids::random_name;

/// The subdirectory of the data directory that holds all scratch directories.
const PARENT: &str = "video-work";

pub(super) struct Scratch {
    path: PathBuf,
    _lock: File,
}

impl Scratch {
    pub(super) async fn create(data: &Path) -> io::Result<Self> {
        delete_abandoned(data).await;

        // Create and lock the directory under a temporary name. Under its final name, another
        // worker could delete it as abandoned before we have the lock.
        let path = data.join(PARENT).join(random_name());
        let unlocked = path.with_extension("new");
        fs::create_dir_all(&unlocked)?;
        let lock = lock(&unlocked)?;
        fs::rename(unlocked, &path)?;

        Ok(Self { path, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Fails if writing this many more bytes would use up the space that is reserved for the
    /// database.
    pub(super) fn check_space(&self, bytes: u64) -> io::Result<()> {
        let free = disk::free_bytes(&self.path)?;
        let needed = bytes.saturating_add(2 * disk::reserve_of(&self.path));
        if free < needed {
            let message = format!("the disk has {free} free bytes: expected at least {needed}");
            return Err(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        Ok(())
    }

    /// Returns the names of the files that ffmpeg has written.
    pub(super) async fn outputs(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(&self.path)?;
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut names = spawn_blocking(|| names.collect::<io::Result<Vec<_>>>()).await??;

        names.retain(|name| name != ORIGINAL);
        Ok(names)
    }

    /// Returns the total size of the files that ffmpeg has written, counting each as at least
    /// `MIN_SIZE` bytes.
    pub(super) async fn output_size(&self) -> io::Result<u64> {
        let path = self.path.clone();
        // Skip files that have disappeared, because ffmpeg renames files while it runs.
        let size = move |name| Some(path.join(name).metadata().ok()?.len().max(MIN_SIZE));
        let sizes = self.outputs().await?.into_iter().filter_map(size);
        Ok(spawn_blocking(|| sizes.sum()).await?)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let path = self.path.clone();
        spawn_blocking(move || {
            // Retry, because a canceled ffmpeg keeps adding files until it is killed. If all
            // attempts fail, `delete_abandoned` removes the directory later.
            for _ in 0..100 {
                match fs::remove_dir_all(&path) {
                    Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
                        thread::sleep(Duration::from_millis(100));
                    }
                    _ => return,
                }
            }
        });
    }
}

/// Deletes the directories that killed workers have left.
pub(crate) async fn delete_abandoned(data: &Path) {
    let parent = data.join(PARENT);
    let delete = move || {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if is_hex(&entry.file_name().to_string_lossy(), 16)
                && let Ok(_lock) = lock(&entry.path())
            {
                _ = fs::remove_dir_all(entry.path());
            }
        }
    };
    _ = spawn_blocking(delete).await;
}

fn lock(directory: &Path) -> io::Result<File> {
    let directory = File::open(directory)?;
    directory.try_lock()?;
    Ok(directory)
}
