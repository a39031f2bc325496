//! Turns an original into a published video, in steps that `cleanup` can undo.
//!
//! The first steps work in a folder of one node. So after a crash, the next worker begins again under a new attempt,
//! unless the video is published already.

mod cleanup;
mod folder;
mod run;

use std::sync::Arc;
use std::time::Duration;

use common::jobs::{Attempt, JobError, QueueOptions};

use self::run::Run;
use crate::app::App;
use crate::ffmpeg::{self, Failure};
use crate::id::Id;
use crate::tables::queues::{Failed, Saga};
use crate::tables::{steps, videos};

/// The time for all steps but ffmpeg.
const TRANSFER_TIME: Duration = Duration::from_secs(3600);

/// Starts the workers of this node.
pub(crate) async fn start(app: Arc<App>) {
    // A cleanup must not die, or its video would never reach an end.
    let options =
        QueueOptions { timeout: TRANSFER_TIME, attempts: u32::MAX, ..QueueOptions::default() };
    let shared = Arc::clone(&app);
    app.jobs.spawn(options, move |cleanup, job| {
        let app = Arc::clone(&shared);
        async move { Ok(cleanup::run(&app, cleanup, job).await?) }
    });

    start_transcoding(&app).await;
}

/// Takes no job without ffmpeg, so uploads wait for its installation or for another node.
async fn start_transcoding(app: &Arc<App>) {
    if app.options.workers == 0 {
        return;
    }
    folder::delete_abandoned(&app.options.service.data).await;
    if !ffmpeg::is_installed() {
        tracing::warn!("uploads wait until ffmpeg and ffprobe are installed");
    }
    while !ffmpeg::is_installed() {
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    let options = QueueOptions {
        workers: app.options.workers.into(),
        timeout: app.options.time_limit.saturating_add(TRANSFER_TIME),
        attempts: app.options.attempts,
        // A transcoding would not end in time, and repeating it has no visible effect.
        stop_timeout: Duration::ZERO,
        ..QueueOptions::default()
    };
    let shared = Arc::clone(app);
    app.jobs.spawn(options, move |Saga(id), job| {
        let app = Arc::clone(&shared);
        async move { attempt(&app, id, job).await }
    });
}

async fn attempt(app: &App, id: Id, job: Attempt) -> Result<(), JobError> {
    let result = match videos::find(&app.store, &id).await? {
        Some(video) => Run::all_steps(app, video).await,
        // An earlier attempt may have stored files after the deletion.
        None => Ok(()),
    };
    match result {
        Ok(()) => steps::complete(&app.store, id, job).await?,
        Err(Failure::File(error)) => {
            steps::give_up(&app.store, Failed { payload: id, error }, job).await?;
        }
        Err(Failure::Service(error)) => return Err(error.into()),
    }
    Ok(())
}
