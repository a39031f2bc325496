//! Tells devices what has changed, as soon as it has changed.

use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::cursor::{self, Since};
use crate::error::{Error, Result};
use crate::tables::versions;
use crate::tables::write::counters;
use crate::tree::Tree;

/// Less than the 30 s after which servers and proxies give up.
const MAX_WAIT: Duration = Duration::from_secs(25);

pub(super) async fn wait(tree: Tree, Query(since): Query<Since>) -> Result<Json<Value>> {
    let Some(seen) = since.version(&tree)? else {
        return Ok(Json(json!({ "cursor": cursor::latest(&tree).await?, "changes": [] })));
    };
    let (app, deadline) = (&tree.app, Instant::now() + MAX_WAIT);
    let _permit = app.limits.watchers.for_key(&tree.owner).acquire_async().await?;
    // Watches before the read, so that a change between the two is not missed.
    let mut watch = app.changes.watch(tree.owner.clone());
    let mut is_over = false;
    loop {
        let changes = versions::after(&app.store, &tree.owner, seen).await?;
        // Checks after the read, so that a purge between the two is not missed.
        let known = counters(&app.store, &tree.owner).await?;
        if !(known.floor..=known.seq).contains(&seen) {
            return Err(Error::StaleCursor);
        }
        if is_over || !changes.is_empty() {
            let cursor = cursor::at(&tree, changes.last().map_or(seen, |last| last.version));
            return Ok(Json(json!({ "cursor": cursor, "changes": changes })));
        }
        let woken =
            timeout_at(deadline, app.shutdown.draining.run_until_cancelled(watch.changed())).await;
        is_over = !matches!(woken, Ok(Some(())));
    }
}
