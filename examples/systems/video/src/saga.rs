//! Turns an original into a published video, in steps that `cleanup` can undo.
//!
//! The first steps work in a folder of one node. So after a crash, the next worker begins again under a new attempt,
//! unless the video is published already.

mod cleanup;
mod folder;
mod run;

use std::sync::Arc;
use std::time::Duration;

use common::Error;
use common::jobs::{Failed, Job, Work};

use self::run::Run;
use crate::app::App;
use crate::ffmpeg::{self, Failure};
use crate::id::Id;
use crate::tables::queues::{CLEANUP, SAGA};
use crate::tables::{steps, videos};

/// The time for all steps but ffmpeg.
const TRANSFER_TIME: Duration = Duration::from_secs(3600);

/// Runs the jobs of this node, and never returns.
pub(crate) async fn run(app: Arc<App>) {
    // A cleanup must not die, or its video would never reach an end.
    let work = Work { timeout: TRANSFER_TIME, attempts: u32::MAX, ..Work::default() };
    let cleanups =
        app.jobs.run_with(CLEANUP, work, |cleanup, job| cleanup::run(&app, cleanup, job));
    tokio::join!(cleanups, transcode(&app));
}

/// Takes no job without ffmpeg, so uploads wait for its installation or for another node.
async fn transcode(app: &App) {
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
    let work = Work {
        workers: app.options.workers.into(),
        timeout: app.options.time_limit.saturating_add(TRANSFER_TIME),
        attempts: app.options.attempts,
        when_dead: Some(CLEANUP),
        ..Work::default()
    };
    app.jobs.run_with(SAGA, work, |id, job| attempt(app, id, job)).await;
}

async fn attempt(app: &App, id: Id, job: Job) -> Result<(), Error> {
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
        Err(Failure::Service(error)) => return Err(error),
    }
    app.jobs.wake();
    Ok(())
}
