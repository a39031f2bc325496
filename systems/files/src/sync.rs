//! Tells devices what has changed, as soon as it has changed (long polling).

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::app::App;
use crate::db;
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::ids::Version;
use crate::tree::Tree;

/// Less than the 30 s after which servers and proxies time out.
const MAX_WAIT: Duration = Duration::from_secs(25);

/// Returns the cursor of a device that has seen a version. It contains the epoch, because a restored backup gives out
/// the same numbers again.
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

/// Returns the next changes after a version. Returns none if nothing happens for some time, or if the node stops.
pub(crate) async fn wait_for_changes(tree: &Tree, seen: Version) -> Result<Vec<Entry>> {
    let App { db, changes, shutdown, .. } = &*tree.app;
    let deadline = Instant::now() + MAX_WAIT;

    // Watches before the read, so that a change between the two is not missed.
    let mut watch = changes.watch(tree.owner.clone());
    let mut is_over = false;
    loop {
        let versions = db::versions::after(db, &tree.owner, seen).await?;

        // Checks after the read, so that a purge between the two is not missed.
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
