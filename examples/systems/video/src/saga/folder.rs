//! The folder in which ffmpeg works. Its worker holds a lock on it, so a folder without a lock is abandoned.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use tokio::task::spawn_blocking;

use crate::ffmpeg::ORIGINAL;
use crate::id::Id;

/// The name of the parent in the data folder.
const PARENT: &str = "video-work";

/// The space that even a tiny file takes on a disk.
const MIN_FILE_SIZE: u64 = 4096;

pub(super) struct Folder {
    path: PathBuf,
    _lock: File,
}

impl Folder {
    pub(super) async fn create(data: &Path) -> io::Result<Self> {
        delete_abandoned(data).await;
        let path = data.join(PARENT).join(Id::random().to_string());
        fs::create_dir_all(&path)?;
        Ok(Self { _lock: lock(&path)?, path })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the space that the files of ffmpeg take.
    pub(super) async fn written(&self) -> io::Result<u64> {
        let entries = fs::read_dir(&self.path)?.flatten();
        let written = entries.filter(|entry| entry.file_name() != ORIGINAL);
        // ffmpeg renames files while it runs.
        let sizes =
            written.filter_map(|entry| Some(entry.metadata().ok()?.len().max(MIN_FILE_SIZE)));
        Ok(spawn_blocking(|| sizes.sum()).await?)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // After a failure, `delete_abandoned` tries again.
        let path = self.path.clone();
        spawn_blocking(|| fs::remove_dir_all(path));
    }
}

/// Deletes the folders that killed workers have left.
pub(super) async fn delete_abandoned(data: &Path) {
    let parent = data.join(PARENT);
    let delete = move || {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if let Ok(_lock) = lock(&entry.path()) {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    };
    let _ = spawn_blocking(delete).await;
}

fn lock(folder: &Path) -> io::Result<File> {
    let folder = File::open(folder)?;
    folder.try_lock()?;
    Ok(folder)
}
