//! The path of a file or folder within the tree of one user.

use std::fmt;

use common::db;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Serialize;
use unicode_normalization::UnicodeNormalization;

use crate::error::{Error, Result};

pub(crate) const MAX_PATH: usize = 1024;

/// The longest name that common file systems can store.
const MAX_NAME: usize = 255;

const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_').remove(b'~');

/// A path such as `/a/b.txt`, without `.`, `..`, and empty names. The root is the empty string.
///
/// Names are converted to Unicode Normalization Form C (NFC), because macOS sends `ü` as two code
/// points, while other systems send one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub(crate) struct FilePath(String);

db::newtype!(FilePath(String));

impl FilePath {
    /// Returns this path with `name` appended. Fails if the name is invalid or the path gets too
    /// long.
    pub(crate) fn child(&self, name: &str) -> Result<Self> {
        let name: String = name.nfc().collect();
        let is_plain = !name.contains(|character: char| character == '/' || character.is_control());
        if name.len() > MAX_NAME || !is_plain || matches!(&*name, "" | "." | "..") {
            let expected = format!(
                "names of at most {MAX_NAME} bytes without `/` and control characters, \
                 other than `.` and `..`"
            );
            return Err(Error::invalid("path", expected));
        }

        let path = format!("{self}/{name}");
        if path.len() > MAX_PATH {
            return Err(Self::too_long());
        }
        Ok(Self(path))
    }

    /// Returns this path with the segments of a URL path appended, after percent-decoding each
    /// segment.
    pub(crate) fn join_url(&self, url: &str) -> Result<Self> {
        let mut names = url.split('/').filter(|name| !name.is_empty());
        names.try_fold(self.clone(), |path, name| {
            let name = percent_decode_str(name).decode_utf8();
            path.child(&name.map_err(|_| Error::invalid("path", "UTF-8"))?)
        })
    }

    pub(crate) fn too_long() -> Error {
        Error::invalid("path", format!("at most {MAX_PATH} bytes"))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn name(&self) -> &str {
        self.0.rsplit_once('/').unwrap_or_default().1
    }

    /// Returns the folder of this path. The root is its own parent.
    pub(crate) fn parent(&self) -> Self {
        Self(self.0.rsplit_once('/').unwrap_or_default().0.to_owned())
    }

    /// Returns all folders above this path, beginning with the root.
    pub(crate) fn ancestors(&self) -> Vec<Self> {
        self.0.match_indices('/').map(|(end, _)| Self(self.0[..end].to_owned())).collect()
    }

    /// Returns whether `other` is this path or lies below it.
    pub(crate) fn contains(&self, other: &Self) -> bool {
        other.0.strip_prefix(&self.0).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Returns the part of this path after one of its ancestors, encoded for a URL.
    pub(crate) fn url_below(&self, ancestor: &Self) -> String {
        encode(self.0.strip_prefix(&ancestor.0).unwrap_or_default())
    }

    /// Returns what this path becomes when `from`, which contains it, moves to `to`.
    pub(crate) fn moved(&self, from: &Self, to: &Self) -> Result<Self> {
        let path = format!("{to}{}", self.0.strip_prefix(&from.0).unwrap_or_default());
        if path.len() > MAX_PATH {
            return Err(Self::too_long());
        }
        Ok(Self(path))
    }

    /// Returns the path for a conflicting copy, such as `/notes (conflict 1).txt` for a file, and
    /// `/v1.2 (conflict 1)` for a folder. A long name is shortened to make room for the suffix.
    pub(crate) fn conflict_copy(&self, number: usize, is_file: bool) -> Result<Self> {
        let name = self.name();
        let parent = self.parent();
        let dot = name.rfind('.').filter(|&dot| is_file && dot > 0 && name.len() - dot <= 16);
        let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));

        let end = format!(" (conflict {number}){extension}");
        let room = MAX_NAME.min(MAX_PATH - parent.0.len() - 1).saturating_sub(end.len());
        parent.child(&format!("{}{end}", &stem[..stem.floor_char_boundary(room)]))
    }
}

impl fmt::Display for FilePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Encodes a path or a name for a URL. The result needs no escaping in HTML, in XML, or in a
/// header.
pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}
