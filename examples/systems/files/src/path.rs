//! The path of a file or folder within the tree of one person.

use axum::extract::FromRequestParts;
use http::request::Parts;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::Serialize;

use crate::error::{Error, Result};

pub(crate) const MAX_PATH: usize = 1024;

/// The longest name that common file systems can store.
const MAX_NAME: usize = 255;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');

/// A path such as `/a/b.txt`, without `.`, `..`, and empty names. The root is the empty text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct FilePath(String);

impl FilePath {
    /// Wraps a path that the database has returned.
    pub(crate) fn stored(path: String) -> Self {
        Self(path)
    }

    /// Appends names that are separated by `/`.
    pub(crate) fn join(&self, names: &str) -> Result<Self> {
        let mut path = self.0.clone();
        for name in names.split('/').filter(|name| !name.is_empty()) {
            if name.len() > MAX_NAME
                || matches!(name, "." | "..")
                || name.contains(char::is_control)
            {
                let expected = format!(
                    "names of at most {MAX_NAME} bytes without control characters, other than `.` and `..`"
                );
                return Err(Error::invalid("path", expected));
            }
            path.extend(["/", name]);
        }
        if path.len() > MAX_PATH {
            return Err(Self::too_long());
        }
        Ok(Self(path))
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

    /// Returns a path such as `/notes (conflict 1).txt`. A long name is shortened to make room.
    pub(crate) fn conflict_copy(&self, number: u32) -> Result<Self> {
        let (name, parent) = (self.name(), self.parent());
        let dot = name.rfind('.').filter(|&dot| dot > 0 && name.len() - dot <= 16);
        let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
        let end = format!(" (conflict {number}){extension}");
        let room = MAX_NAME.min(MAX_PATH - parent.0.len() - 1).saturating_sub(end.len());
        parent.join(&format!("{}{end}", &stem[..stem.floor_char_boundary(room)]))
    }
}

/// Extracts the part of the URL after its first name: `/a/b` for `/files/a/b`.
impl<S: Sync> FromRequestParts<S> for FilePath {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self> {
        let rest = request.uri.path().splitn(3, '/').nth(2).unwrap_or_default();
        let rest = percent_decode_str(rest).decode_utf8();
        Self::default().join(&rest.map_err(|_| Error::invalid("path", "UTF-8"))?)
    }
}

/// Encodes a path or a name for a URL. The result needs no escaping in HTML or in a header.
pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}
