//! Undoes a saga that has failed, and deletes the objects that a video no longer needs. Both can be repeated.

use common::Error;
use common::jobs;

use crate::app::App;
use crate::id::Id;
use crate::tables::queues::{Cleanup, Failed};
use crate::tables::steps::{self, Attempt, Step};
use crate::tables::{uploads, videos};

pub(super) async fn run(app: &App, cleanup: Cleanup, job: jobs::Attempt) -> Result<(), Error> {
    match cleanup {
        Cleanup::Undo(failed) => undo(app, failed, job).await,
        Cleanup::Sweep(id) => sweep(app, &id).await,
    }
}

/// Undoes the steps in reverse order. The original stays, so that the owner can try again.
async fn undo(app: &App, failed: Failed, job: jobs::Attempt) -> Result<(), Error> {
    let video = videos::find(&app.store, &failed.payload).await?;
    if let Some(name) = video.and_then(|video| video.attempt) {
        let attempt = Attempt { video: failed.payload.clone(), name };
        for progress in attempt.steps(&app.store).await?.into_iter().rev() {
            match progress.step {
                Step::Publish => {
                    attempt.unpublish(&app.store).await?;
                    app.edge.withdraw(&attempt.video);
                }
                Step::Store => app.objects.delete_all(&attempt.files()).await?,
                // The worker deletes its own folder, and a post is the last effect.
                Step::Fetch | Step::Probe | Step::Transcode | Step::Announce => {}
            }
            attempt.mark(&app.store, progress.step, "undone", 0).await?;
        }
    }
    steps::fail(&app.store, failed, job).await?;
    Ok(())
}

/// Deletes only objects that no later change can need, so it may run at any time.
async fn sweep(app: &App, id: &Id) -> Result<(), Error> {
    if uploads::parts(&app.store, id).await?.is_empty() {
        app.objects.delete_all(&id.original()).await?;
    }
    match videos::find(&app.store, id).await? {
        Some(_) => delete_dead_attempts(app, id).await,
        None => Ok(app.objects.delete_all(&id.attempts()).await?),
    }
}

pub(super) async fn delete_dead_attempts(app: &App, id: &Id) -> Result<(), Error> {
    for attempt in steps::dead_attempts(&app.store, id).await? {
        app.objects.delete_all(&id.files(&attempt)).await?;
    }
    Ok(())
}
