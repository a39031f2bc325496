//! Tells devices what has changed, as soon as it has changed (long polling).

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::app::App;
use crate::db;
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::ids::Version;
use crate::tree::Tree;

/// How long a long poll waits for changes, which is less than the 30 s after which servers and
/// proxies time out.
const MAX_WAIT: Duration = Duration::from_secs(25);

/// Returns the cursor for a device that has seen all changes up to `seen`. Version numbers are
/// reused after a backup is restored, so the cursor also includes the database's epoch, which
/// changes with each restore.
pub(crate) fn cursor(app: &App, seen: Version) -> String {
    format!("{}-{seen}", app.policy.epoch)
}

pub(crate) fn parse_cursor(app: &App, cursor: &str) -> Result<Version> {
    let parts = cursor.split_once('-').and_then(|(epoch, seen)| Some((epoch, seen.parse().ok()?)));
    match parts {
        Some((epoch, seen)) if epoch == app.policy.epoch => Ok(seen),
        Some(_) => Err(Error::StaleCursor),
        None => Err(Error::invalid("since", "a cursor from /folders or /changes")),
    }
}

/// Waits for changes after the version `seen`, and returns the first page of them. Returns an empty
/// list after [`MAX_WAIT`], or when the node shuts down.
pub(crate) async fn wait_for_changes(tree: &Tree, seen: Version) -> Result<Vec<Entry>> {
    let App { db, changes, shutdown, .. } = &*tree.app;
    let deadline = Instant::now() + MAX_WAIT;

    // Start watching before the first read, or we could miss a change that happens between the two.
    let mut watch = changes.watch(tree.owner.clone());
    let mut is_over = false;
    loop {
        let versions = db::versions::after(db, &tree.owner, seen).await?;

        // Validate the cursor after reading the versions. If we did it first, a deletion record
        // could be purged in between, and the device would silently miss that deletion.
        let counters = db::owners::counters(db, &tree.owner).await?;
        if !(counters.floor..=counters.latest).contains(&seen) {
            return Err(Error::StaleCursor);
        }
        if is_over || !versions.is_empty() {
            return Ok(versions);
        }

        let change = shutdown.draining.run_until_cancelled(watch.changed());
        is_over = !matches!(timeout_at(deadline, change).await, Ok(Some(())));
    }
}
