//! A cursor names the last change that a device has seen. It contains the epoch, because a restored backup gives
//! out the same numbers again.

use serde::Deserialize;

use crate::error::{Error, Result};
use crate::tables::write::counters;
use crate::tree::Tree;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Since {
    since: Option<String>,
}

impl Since {
    /// Returns the number of the change, if the request has a cursor.
    pub(super) fn version(&self, tree: &Tree) -> Result<Option<i64>> {
        let Some(cursor) = &self.since else { return Ok(None) };
        let parts =
            cursor.split_once('-').and_then(|(epoch, seq)| Some((epoch, seq.parse().ok()?)));
        match parts {
            Some((epoch, version)) if epoch == tree.app.epoch => Ok(Some(version)),
            Some(_) => Err(Error::StaleCursor),
            None => Err(Error::invalid("since", "a cursor from /folders or /changes")),
        }
    }
}

pub(super) fn at(tree: &Tree, version: i64) -> String {
    format!("{}-{version}", tree.app.epoch)
}

pub(super) async fn latest(tree: &Tree) -> Result<String> {
    Ok(at(tree, counters(tree.store(), &tree.owner).await?.seq))
}
