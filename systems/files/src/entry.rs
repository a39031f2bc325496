//! A file, a folder, or one of their versions.

use std::time::{Duration, SystemTime};

use common::db::{self, DbError, FromRow, Row};
use serde::Serialize;

use crate::ids::{ContentId, FileId, Version};
use crate::path::FilePath;
use crate::properties::Properties;

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Entry {
    pub(crate) version: Version,
    #[serde(rename = "id")]
    pub(crate) file: FileId,
    pub(crate) path: FilePath,
    pub(crate) kind: Kind,
    #[serde(rename = "etag", skip_serializing_if = "ContentId::is_empty")]
    pub(crate) content: ContentId,
    pub(crate) size: u64,
    /// The modification time, in milliseconds since the Unix epoch. A client can supply it with an
    /// upload. Otherwise, the server uses the current time.
    pub(crate) modified: i64,
    /// The time at which the server stored this version, in milliseconds since the Unix epoch.
    pub(crate) at: i64,
    /// The entry's WebDAV properties, which are only kept for the current version.
    #[serde(skip)]
    pub(crate) properties: Properties,
}

db::from_row!(Entry { version, file, path, kind, content, size, modified, at, properties });

/// A version as the history lists it.
#[derive(Serialize)]
pub(crate) struct HistoryItem {
    #[serde(flatten)]
    entry: Entry,
    /// Where the file or folder is now, or where it would be restored.
    current_path: FilePath,
    /// Whether this is the current version, or the deletion of something that is still deleted.
    is_latest: bool,
    /// The former path, if a move has created this version.
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_from: Option<FilePath>,
    /// The new path, if this deletion is part of a move.
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_to: Option<FilePath>,
}

impl FromRow for HistoryItem {
    fn from_row(row: &Row) -> Result<Self, DbError> {
        Ok(Self {
            entry: Entry::from_row(row)?,
            current_path: row.get("current_path")?,
            is_latest: row.get("is_latest")?,
            moved_from: row.get("moved_from")?,
            moved_to: row.get("moved_to")?,
        })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    File,
    #[default]
    Folder,
    Deleted,
    /// A record of a refused deletion: a device tried to delete the path, but the server kept it
    /// because it had changed, or because a precondition failed.
    Kept,
}

db::text_enum!(Kind { File = "file", Folder = "folder", Deleted = "deleted", Kept = "kept" });

impl Entry {
    pub(crate) fn root() -> Self {
        Self::default()
    }

    pub(crate) fn is_folder(&self) -> bool {
        self.kind == Kind::Folder
    }

    /// Returns the entity tag of a file, with its quotes.
    pub(crate) fn etag(&self) -> Option<String> {
        (self.kind == Kind::File).then(|| format!("\"{}\"", self.content))
    }

    pub(crate) fn media_type(&self) -> &'static str {
        mime_guess::from_path(self.path.name()).first_raw().unwrap_or("application/octet-stream")
    }

    /// Returns the modification time, rounded down to whole seconds.
    pub(crate) fn modified_time(&self) -> SystemTime {
        whole_seconds(self.modified)
    }

    /// Returns the value of `Last-Modified`, which must not be in the future (RFC 9110, section
    /// 8.8.2.1).
    pub(crate) fn last_modified(&self) -> SystemTime {
        whole_seconds(self.modified.min(self.at))
    }

    /// Returns whether the entry is unchanged since the `date` of a precondition.
    ///
    /// Comparing `date` with the modification time is not enough, because a client can replace a
    /// file with one that has an older time. So `date` must either equal `Last-Modified` exactly,
    /// or be no earlier than when the server stored the change.
    pub(crate) fn is_unmodified_since(&self, date: SystemTime) -> bool {
        date == self.last_modified() || date >= whole_seconds(self.at)
    }
}

fn whole_seconds(time: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(clamp_time(time).cast_unsigned() / 1000)
}

/// Clamps a time in milliseconds to the years 1970 to 9999. We would rather adjust an odd
/// modification time than reject the file.
pub(crate) fn clamp_time(time: i64) -> i64 {
    const YEAR_10000: i64 = 253_402_300_800_000;
    time.clamp(0, YEAR_10000 - 1)
}
