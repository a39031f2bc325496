//! The work in the background: jobs that write timelines, and the removal of old rows and files.

use std::sync::Arc;
use std::time::Duration;

use common::Shutdown;
use common::jobs::{Attempt, Jobs, QueueOptions};

use crate::app::App;
use crate::error::Result;
use crate::tables::timelines::{self, Task};
use crate::tables::{Write, publish};

const DAY: i64 = 24 * 3600 * 1000;

/// The number of days for which a post stays in timelines.
const TIMELINE_DAYS: i64 = 14;

pub(crate) fn start(app: &Arc<App>, shutdown: &Shutdown) {
    shutdown.spawn(upkeep(Arc::clone(app)));

    // These jobs fail only while the database does, so they never give up.
    let options = QueueOptions { workers: 4, attempts: u32::MAX, ..QueueOptions::default() };
    let app = Arc::clone(app);
    Jobs::start(app.tables.0.db(), shutdown).spawn(options, move |task, job| {
        let app = Arc::clone(&app);
        async move { Ok(app.write(move |write| Box::pin(perform(write, task, job))).await?) }
    });
}

/// Never returns.
async fn upkeep(app: Arc<App>) {
    for minute in (0..24 * 60).cycle() {
        if let Err(error) = clean_up(&app, minute == 0).await {
            tracing::warn!(%error, "cannot remove old rows and files");
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

/// Makes all timelines again. Other nodes may be running.
pub(crate) async fn rebuild(app: &Arc<App>) -> Result<()> {
    tracing::info!("rebuilding all timelines");
    let mut next = Some(0);
    while let Some(after) = next {
        next = app.write(move |write| Box::pin(timelines::rebuild(write, after))).await?;
    }
    Ok(())
}

/// Ends a job in the same transaction as its effect, so that a crash neither loses nor repeats the effect.
async fn perform(write: Write<'_>, task: Task, job: Attempt) -> Result<()> {
    job.finish(write.connection).await?;
    match task {
        Task::Push { post, author, after } => timelines::push(write, post, author, after).await,
        Task::Retract { post, author, after } => {
            timelines::retract(write, post, author, after).await
        }
        Task::Trim { after } => timelines::trim(write, after).await,
        Task::DeleteBoosts { post } => publish::delete_boost(write, post).await,
    }
}

async fn clean_up(app: &Arc<App>, search_folder: bool) -> Result<()> {
    // In whole days, because each move of the horizon visits all timelines.
    let time = (app.tables.0.now().await? / DAY - TIMELINE_DAYS) * DAY;
    app.write(move |write| Box::pin(timelines::move_horizon(write, time))).await?;

    app.tables.expire_uploads().await?;
    while let Some((id, name)) = app.tables.discarded_media().await? {
        app.objects.delete(&name).await?;
        app.tables.delete_media(id).await?;
    }
    if search_folder {
        app.objects.delete_unfinished(Duration::from_secs(3600)).await?;
    }
    Ok(())
}
