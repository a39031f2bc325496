//! Translates between URLs and paths. No URL leads out of its mount.

use dav_server::davpath::{DavPath, ParseError};

use crate::error::{Error, Result};
use crate::path::{FilePath, encode};

/// A part of a tree that appears below a URL.
pub(crate) struct Mount {
    pub(crate) prefix: String,
    pub(crate) root: FilePath,
}

impl Mount {
    pub(crate) fn resolve(&self, url: &str) -> Result<FilePath> {
        let mut path = DavPath::new(url).map_err(|error| match error {
            ParseError::InvalidPath => Error::invalid("path", "percent-encoded names without `/`"),
            _ => outside(),
        })?;
        path.set_prefix(&self.prefix).map_err(|_| outside())?;
        self.path(&path)
    }

    pub(super) fn path(&self, path: &DavPath) -> Result<FilePath> {
        let names = str::from_utf8(path.as_bytes()).map_err(|_| Error::invalid("path", "UTF-8"))?;
        // `dav-server` accepts `/davx` for the prefix `/dav`.
        self.root.join(names.strip_prefix('/').ok_or_else(outside)?)
    }

    /// Returns the URL of a path within the mount.
    pub(crate) fn url(&self, path: &FilePath) -> String {
        let below = path.as_str().strip_prefix(self.root.as_str()).unwrap_or_default();
        format!("{}{}", self.prefix, encode(below))
    }
}

fn outside() -> Error {
    Error::Forbidden("The path leads out of this tree.")
}
