//! A row of `files` or `versions`.

use std::time::{Duration, SystemTime};

use serde::Serialize;
use sqlx::FromRow;
use sqlx::any::AnyRow;

use crate::error::{Error, Result};
use crate::path::FilePath;

/// The columns of an [`Entry`], which both tables have.
pub(super) const COLUMNS: &str = "seq, path, kind, content, size, modified, at";

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Entry {
    pub(crate) version: i64,
    pub(crate) path: FilePath,
    pub(crate) kind: Kind,
    #[serde(rename = "etag", skip_serializing_if = "String::is_empty")]
    pub(crate) content: String,
    pub(crate) size: i64,
    pub(crate) modified: i64,
    pub(crate) at: i64,
    /// The properties of WebDAV as JSON. Only current versions have them.
    #[serde(skip)]
    pub(crate) properties: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    File,
    #[default]
    Folder,
    Deleted,
    /// A device has tried to delete the path, but another device had changed it.
    Kept,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Folder => "folder",
            Self::Deleted => "deleted",
            Self::Kept => "kept",
        }
    }
}

impl Entry {
    /// Returns the root folder, which has no row.
    pub(super) fn root() -> Self {
        Self::default()
    }

    pub(crate) fn is_folder(&self) -> bool {
        self.kind == Kind::Folder
    }

    pub(crate) fn modified_time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.modified.cast_unsigned())
    }
}

/// Reads [`COLUMNS`], and then the properties.
impl FromRow<'_, AnyRow> for Entry {
    fn from_row(row: &AnyRow) -> sqlx::Result<Self> {
        let (version, path, kind, content, size, modified, at, properties) =
            <(_, _, String, _, _, _, _, _)>::from_row(row)?;
        let kinds = [Kind::File, Kind::Folder, Kind::Deleted, Kind::Kept];
        let kind = kinds.into_iter().find(|known| known.name() == kind);
        let kind = kind.ok_or_else(|| sqlx::Error::Decode("unknown kind of version".into()))?;
        let path = FilePath::stored(path);
        Ok(Self { version, path, kind, content, size, modified, at, properties })
    }
}

/// Checks that HTTP can express a time in milliseconds.
pub(crate) fn check_time(field: &'static str, time: i64) -> Result<i64> {
    const YEAR_10000: i64 = 253_402_300_800_000;
    let is_valid = (0..YEAR_10000).contains(&time);
    is_valid.then_some(time).ok_or_else(|| Error::invalid(field, "a time from 1970 to 9999"))
}
