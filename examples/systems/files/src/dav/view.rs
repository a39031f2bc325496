//! The state of one request of WebDAV, which the file system and the lock system share.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use dav_server::davpath::DavPath;
use dav_server::fs::{FsError, FsResult};
use parking_lot::Mutex;

use super::mount::Mount;
use crate::error::{Error, Result};
use crate::path::FilePath;
use crate::tables::entry::Entry;
use crate::tables::locks::{self, Lock};
use crate::tree::Tree;

#[derive(Clone)]
pub(super) struct View(Arc<State>);

pub(super) struct State {
    pub(super) tree: Tree,
    pub(super) mount: Mount,
    pub(super) locks: Vec<Lock>,
    /// Whether `dav-server` is only asked for its approval.
    pub(super) is_rehearsal: bool,
    /// The path of the request, and its entry when the request arrived.
    target: (FilePath, Option<Entry>),
    /// The entry that a listing has returned last. `dav-server` asks for its properties next.
    pub(super) listed: Mutex<Option<Entry>>,
    /// The first error. `dav-server` takes many errors for "not found", and cannot explain the others.
    failure: OnceLock<Error>,
}

impl View {
    pub(super) async fn new(
        tree: Tree,
        mount: Mount,
        target: (FilePath, Option<Entry>),
        is_rehearsal: bool,
    ) -> Result<Self> {
        let locks = if tree.is_visitor {
            Vec::new()
        } else {
            locks::all(tree.store(), &tree.owner).await?
        };
        let (listed, failure) = Default::default();
        Ok(Self(Arc::new(State { tree, mount, locks, is_rehearsal, target, listed, failure })))
    }

    pub(super) fn path(&self, path: &DavPath) -> FsResult<FilePath> {
        self.mount.path(path).map_err(|_| FsError::NotFound)
    }

    pub(super) async fn entry(&self, path: &FilePath) -> FsResult<Entry> {
        let listed = self.listed.lock().clone().filter(|entry| entry.path == *path);
        let entry = match listed {
            Some(entry) => Some(entry),
            None if *path == self.target.0 => self.target.1.clone(),
            None => self.note(self.tree.get(path).await)?,
        };
        entry.ok_or(FsError::NotFound)
    }

    /// Keeps an error for [`check`](Self::check).
    pub(super) fn note<T>(&self, result: Result<T>) -> FsResult<T> {
        result.map_err(|error| {
            self.failure.get_or_init(|| error);
            FsError::GeneralFailure
        })
    }

    pub(super) fn check(&self) -> Result<()> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }
}

impl Deref for View {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("View").field(&self.target.0).finish()
    }
}
