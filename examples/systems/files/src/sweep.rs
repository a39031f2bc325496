//! Deletes the chunks that nobody needs. There are no reference counts that could be wrong: the sweep asks the
//! database whether a version uses a chunk.
//!
//! Each step can be repeated, so every node sweeps, and a crash only postpones the work.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::app::App;
use crate::chunks;
use crate::error::Result;
use crate::tables::chunks::owners_to_sweep;
use crate::tree::Tree;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Sweeps once a minute, or more often if unused chunks are kept for less time.
pub(crate) async fn run(app: Arc<App>, keep: Duration) {
    let unused = async {
        loop {
            report(sweep_all(&app).await);
            sleep(keep.clamp(Duration::from_millis(100), Duration::from_secs(60))).await;
        }
    };
    let half_written = async {
        loop {
            report(app.objects.delete_unfinished(DAY).await.map_err(Into::into));
            sleep(DAY).await;
        }
    };
    tokio::join!(unused, half_written);
}

async fn sweep_all(app: &Arc<App>) -> Result<()> {
    // A copy of the database does not know which chunks the original uses.
    if !app.objects.is_owned() {
        return Ok(());
    }

    for (owner,) in owners_to_sweep(&app.store).await? {
        report(sweep(&Tree::of(app, owner)).await);
    }
    Ok(())
}

async fn sweep(tree: &Tree) -> Result<()> {
    while let Some(objects) = tree.write(|write| Box::pin(write.condemn())).await? {
        chunks::delete(tree, objects).await?;
    }
    Ok(())
}

fn report(result: Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot delete unused chunks");
    }
}
