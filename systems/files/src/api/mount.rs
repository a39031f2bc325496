//! Translates between URLs and file paths, and makes sure that no URL reaches a file outside the
//! root of its `Mount` (path traversal).

use percent_encoding::percent_decode_str;

use crate::error::{Error, Result};
use crate::ids::LinkToken;
use crate::path::FilePath;

pub(super) const DAV: &str = "/dav";

/// A mapping from a URL prefix, such as `/dav` or a share link, to a path in a user's tree.
#[derive(Clone)]
pub(super) struct Mount {
    prefix: String,
    pub(super) root: FilePath,
}

impl Mount {
    pub(super) fn dav() -> Self {
        Self { prefix: DAV.to_owned(), root: FilePath::default() }
    }

    pub(super) fn link(token: &LinkToken, root: FilePath) -> Self {
        Self { prefix: format!("/s/{token}"), root }
    }

    /// Maps the path of a URL to a path in the tree.
    pub(super) fn resolve(&self, url: &str) -> Result<FilePath> {
        let goes_up = |name| percent_decode_str(name).eq(*b"..");
        let rest = url.strip_prefix(&self.prefix);
        let rest = rest.filter(|rest| rest.is_empty() || rest.starts_with('/'));
        match rest.filter(|rest| !rest.split('/').any(goes_up)) {
            Some(rest) => self.root.join_url(rest),
            None => Err(Error::forbidden("The path leads out of this tree.")),
        }
    }

    /// Returns the URL of a path within the mount.
    pub(super) fn url(&self, path: &FilePath, is_folder: bool) -> String {
        let end = if is_folder { "/" } else { "" };
        format!("{}{}{end}", self.prefix, path.url_below(&self.root))
    }
}
