//! Converts the names that an older version has stored to NFC, which SQL cannot do. No request could reach them otherwise.

use std::collections::HashMap;
use std::sync::Arc;

use crate::app::App;
use crate::conflicts::{MAX_COPIES, too_many_copies};
use crate::db::{self, TreeTx};
use crate::error::Result;
use crate::path::FilePath;
use crate::tree::Tree;
use crate::{files, quota};

pub(crate) async fn normalize_names(app: &Arc<App>) -> Result<()> {
    for owner in db::owners::with_old_names(&app.db).await? {
        let tree = Tree::new(app, owner);
        let mut tx = tree.begin().await?;
        normalize_tree(&mut tx).await?;
        db::owners::mark_normalized(&mut tx).await?;
        tree.commit(tx).await?;
    }
    Ok(())
}

async fn normalize_tree(tx: &mut TreeTx) -> Result<()> {
    let mut renamed = HashMap::new();
    for old in db::versions::paths_beyond_ascii(tx).await? {
        let parent = old.parent();
        let Ok(new) = FilePath::child(renamed.get(&parent).unwrap_or(&parent), old.name()) else {
            tracing::warn!(owner = %tx.owner, "a name is too long in NFC, and keeps its old form");
            continue;
        };
        if new == old {
            continue;
        }

        // If only one form has a file, the two histories merge.
        let new = if files::find(tx, &old).await?.is_some() { unused(tx, new).await? } else { new };
        let versions = db::files::respell(tx, &old, &new).await?;
        quota::overdraw(tx, versions * quota::version_cost(&new));
        quota::refund(tx, versions * quota::version_cost(&old));
        renamed.insert(old, new);
    }

    // Devices must list their files again.
    if !renamed.is_empty() {
        tx.counters.floor = tx.next_version();
    }
    Ok(())
}

/// Returns the path, or a conflict copy if both forms of a name were in use.
async fn unused(tx: &mut TreeTx, path: FilePath) -> Result<FilePath> {
    for number in 0..=MAX_COPIES {
        let place = if number == 0 { path.clone() } else { path.conflict_copy(number)? };
        if files::find(tx, &place).await?.is_none() {
            return Ok(place);
        }
    }
    Err(too_many_copies())
}
