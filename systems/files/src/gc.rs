//! Garbage collection. It frees the chunks that abandoned uploads still hold, and deletes
//! *released* chunks, which no file version or upload needs anymore.
//!
//! A released chunk is kept for as long as database backups may need it. But if a user's released
//! chunks add up to more than the quota, the oldest are deleted early. Otherwise, a user could fill
//! the disk by uploading and purging. Counting released chunks against the quota would not be fair,
//! because the user has no way to free them.
//!
//! Each step is idempotent, so all nodes can collect garbage at once, and a crash only postpones
//! the work.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use common::disk;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::app::App;
use crate::db::holds::Holds;
use crate::db::loose_objects::CONDEMNED;
use crate::db::{self, TreeTx};
use crate::dedup;
use crate::error::Result;
use crate::ids::{ObjectName, Owner};
use crate::quota::chunk_cost;
use crate::tree::Tree;

/// The maximum number of chunks that one transaction deletes.
const BATCH: usize = 200;

/// The number of objects that are deleted concurrently.
const CONCURRENCY: usize = 8;

const DAY: Duration = Duration::from_hours(24);

/// The users who may have garbage.
#[derive(Default)]
pub(crate) struct GcQueue {
    owners: Mutex<BTreeSet<Owner>>,
    wake: Notify,
}

impl GcQueue {
    pub(crate) fn add(&self, owner: Owner) {
        self.owners.lock().insert(owner);
        self.wake.notify_one();
    }

    async fn take(&self) -> BTreeSet<Owner> {
        self.wake.notified().await;
        mem::take(&mut self.owners.lock())
    }
}

/// Collects garbage in the background. Never returns.
pub(crate) async fn run(app: Arc<App>) {
    let keep = app.policy.keep_uploads.min(app.policy.keep_purged);
    let interval = keep.clamp(Duration::from_millis(100), Duration::from_mins(1));

    let find_garbage = async {
        loop {
            report(scan(&app).await);
            sleep(interval).await;
        }
    };
    // Collect one batch for each user in turn, so that one user's large purge does not delay the
    // others.
    let collect_garbage = async {
        loop {
            for owner in app.gc.take().await {
                report(collect(&Tree::new(&app, owner)).await);
            }
        }
    };
    let delete_half_written = async {
        loop {
            if app.objects.is_owned() {
                report(app.objects.delete_unfinished(DAY).await.map_err(Into::into));
            }
            sleep(DAY).await;
        }
    };
    disk::with_reserve(async { tokio::join!(find_garbage, collect_garbage, delete_half_written) })
        .await;
}

/// Queues the users who have garbage. Also deletes the *loose* objects, which belong to no chunk,
/// once their deletion is due. A crash can leave such objects behind.
async fn scan(app: &App) -> Result<()> {
    for owner in db::owners::with_garbage(&app.db, app.policy.quota).await? {
        app.gc.add(owner);
    }

    // Page through the objects by name, so that an object whose deletion keeps failing does not
    // block the ones after it.
    let mut after = ObjectName::default();
    while app.objects.is_owned() && app.objects.is_up() {
        let objects = db::loose_objects::condemn_due(&app.db, &after, BATCH).await?;
        let Some(last) = objects.iter().max().filter(|last| **last > after) else { break };
        after = last.clone();
        report(delete_objects(app, objects).await);
    }
    Ok(())
}

/// Collects one batch of a user's garbage, and queues the user again if there may be more.
async fn collect(tree: &Tree) -> Result<()> {
    let mut tx = tree.begin().await?;
    let had_holds = dedup::end_holds(&mut tx, Holds::Expired).await?;

    // Delete chunks only if this database owns the object store. A restored copy does not know
    // which objects the original database still uses.
    let objects = if tree.app.objects.is_owned() { evict(&mut tx).await? } else { None };
    tree.commit(tx).await?;

    let has_more = had_holds || objects.is_some();
    delete_objects(&tree.app, objects.unwrap_or_default()).await?;
    if has_more {
        tree.app.gc.add(tree.owner.clone());
    }
    Ok(())
}

/// Deletes the rows of up to `BATCH` released chunks. Returns the names of their objects for the
/// caller to delete, or `None` if no chunk is due for deletion.
async fn evict(tx: &mut TreeTx) -> Result<Option<Vec<ObjectName>>> {
    let mut hashes = Vec::new();
    let mut objects = Vec::new();
    for chunk in db::chunks::oldest_released(tx, BATCH).await? {
        if chunk.keep_until > tx.now && tx.counters.retained <= tx.policy.quota {
            break;
        }

        tx.counters.retained = tx.counters.retained.saturating_sub(chunk_cost(chunk.size));
        hashes.push(chunk.hash);
        objects.extend(chunk.object);
    }

    if hashes.is_empty() {
        return Ok(None);
    }

    db::chunks::delete(tx, &hashes).await?;
    db::loose_objects::insert(tx, &objects, CONDEMNED).await?;
    Ok(Some(objects))
}

async fn delete_objects(app: &App, objects: Vec<ObjectName>) -> Result<()> {
    if objects.is_empty() {
        return Ok(());
    }

    let delete = |object: ObjectName| {
        let storage = app.objects.clone();
        async move { storage.delete(&object.0).await.map(|()| object) }
    };
    let results: Vec<_> =
        stream::iter(objects).map(delete).buffer_unordered(CONCURRENCY).collect().await;

    let deleted: Vec<_> = results.iter().flatten().cloned().collect();
    db::loose_objects::forget(&app.db, &deleted).await?;
    results.into_iter().find_map(Result::err).map_or(Ok(()), |error| Err(error.into()))
}

fn report(result: Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot delete unused chunks");
    }
}
