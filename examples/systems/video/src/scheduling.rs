//! Design 2: users share the workers by the estimated cost of their videos, and short videos never wait for long ones.
//!
//! The size of a file says nothing about its cost: three frames in 2 kB can last four hours. So each video passes two
//! queues:
//!
//! | Queue | Work | Workers of a node |
//! |---|---|---|
//! | probe | reads all timestamps of the original, and estimates the CPU seconds of its transcoding | `--express-workers` |
//! | express | transcodes a video that costs at most [`MAX_EXPRESS_COST`] | `--express-workers` |
//! | bulk | transcodes any other video | `--workers` |
//!
//! A job is charged with that estimate, and the job queue gives users equal shares of the total cost (fair queueing).
//! That alone would leave a clip waiting for hours, because a running job is never preempted (head-of-line blocking).
//! So short videos have workers of their own, and a user gets only one worker of each queue.
//!
//! A file can deceive the estimate, for example with frames that grow after the first one. An express job that takes
//! too long therefore starts again in the bulk queue, as in a multilevel feedback queue.

use std::sync::Arc;
use std::time::Duration;

use common::db::{DbError, Tx};
use common::jobs::{self, Attempt, Job, JobError, NewJob, QueueOptions};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::app::App;
use crate::db::videos::{State, Video};
use crate::error::Failure;
use crate::ffmpeg::{self, Source};
use crate::ids::{UserName, VideoId};
use crate::saga::{self, Saga};
use crate::{cleanup, db};

/// In CPU seconds. That is about a minute in 1080p, or 15 seconds in 4K.
const MAX_EXPRESS_COST: u32 = 120;

/// An express job gets this fraction of `--time-limit`, which is 15 minutes by default.
const EXPRESS_TIME_DIVISOR: u32 = 16;

/// The time for all steps but ffmpeg.
const TRANSFER_TIME: Duration = Duration::from_secs(3600);

const EXPRESS: &str = "express";
const BULK: &str = "bulk";

/// The job that examines an original.
#[derive(Serialize, Deserialize)]
struct Probe(VideoId);

impl Job for Probe {
    const QUEUE: &str = "probe";

    fn when_given_up(self, error: &str) -> Option<NewJob> {
        Some(cleanup::undo_but_keep_original(self.0, error))
    }
}

/// The job that turns an examined original into a published video.
#[derive(Serialize, Deserialize)]
struct Transcode {
    video: VideoId,
    source: Source,
}

impl Job for Transcode {
    const QUEUE: &str = BULK;

    fn when_given_up(self, error: &str) -> Option<NewJob> {
        Some(cleanup::undo_but_keep_original(self.video, error))
    }
}

/// Adds the first job of a video, if the video has the state `from` and its original. Returns whether it did.
pub(crate) async fn submit(
    tx: &mut Tx,
    video: &VideoId,
    owner: &UserName,
    from: State,
) -> Result<bool, DbError> {
    if !db::videos::mark_waiting(tx, video, from).await? {
        return Ok(false);
    }

    jobs::enqueue(tx, NewJob::new(&Probe(video.clone())).owner(owner.client())).await?;
    Ok(true)
}

/// Starts the workers of this node. They take no job without ffmpeg, so videos wait for it or for another node.
pub(crate) async fn start(app: Arc<App>) {
    if app.options.workers == 0 {
        return;
    }

    saga::delete_abandoned_scratch(&app.options.service.data).await;
    if !ffmpeg::is_installed() {
        tracing::warn!("uploads wait until ffmpeg and ffprobe are installed");
    }
    while !ffmpeg::is_installed() {
        sleep(Duration::from_secs(3)).await;
    }

    let options = |queue, workers: u8| QueueOptions {
        queue: Some(queue),
        workers: workers.into(),
        max_per_owner: Some(1),
        timeout: app.options.time_limit.saturating_add(TRANSFER_TIME),
        attempts: app.options.attempts,
        // A transcoding would not end in time, and repeating it has no visible effect.
        stop_timeout: Duration::ZERO,
        ..QueueOptions::default()
    };

    let shared = Arc::clone(&app);
    app.jobs.spawn(options(Probe::QUEUE, app.options.express_workers), move |job, attempt| {
        probe(Arc::clone(&shared), job, attempt)
    });

    let express_time = app.options.time_limit / EXPRESS_TIME_DIVISOR;
    for (options, time) in [
        (options(EXPRESS, app.options.express_workers), express_time),
        (options(BULK, app.options.workers), Duration::MAX),
    ] {
        let shared = Arc::clone(&app);
        app.jobs
            .spawn(options, move |job, attempt| transcode(Arc::clone(&shared), job, attempt, time));
    }
}

async fn probe(app: Arc<App>, Probe(id): Probe, attempt: Attempt) -> Result<(), JobError> {
    let Some(saga) = Saga::resume(&app, &id).await? else { return Ok(()) };
    let source = match saga.probe().await {
        Ok(source) => source,
        Err(failure) => return fail(&app, id, &attempt, failure).await,
    };

    let queue = if source.cost() <= MAX_EXPRESS_COST { EXPRESS } else { BULK };
    move_to(&app, queue, saga.video(), source, &attempt).await
}

async fn transcode(
    app: Arc<App>,
    Transcode { video: id, source }: Transcode,
    attempt: Attempt,
    time: Duration,
) -> Result<(), JobError> {
    let Some(saga) = Saga::resume(&app, &id).await? else {
        // An earlier attempt may have stored files after the video was deleted.
        let mut tx = app.db.begin().await?;
        cleanup::schedule_sweeps(&mut tx, &id).await?;
        return Ok(tx.commit().await?);
    };

    match timeout(time, saga.publish(&source)).await {
        Ok(Ok(())) => {
            let mut tx = app.db.begin().await?;
            attempt.finish(&mut tx).await?;
            cleanup::release_original(&mut tx, &id).await?;
            Ok(tx.commit().await?)
        }
        Ok(Err(failure)) => fail(&app, id, &attempt, failure).await,
        Err(_) => move_to(&app, BULK, saga.video(), source, &attempt).await,
    }
}

/// Replaces the running job with one that waits in a queue, and charges the owner.
async fn move_to(
    app: &App,
    queue: &'static str,
    video: &Video,
    source: Source,
    attempt: &Attempt,
) -> Result<(), JobError> {
    // A file that has deceived the estimate must not be the cheapest one of the bulk queue.
    let cost = source.cost().max(if queue == BULK { MAX_EXPRESS_COST } else { 1 });
    let job = NewJob::new(&Transcode { video: video.id.clone(), source });

    let mut tx = app.db.begin().await?;
    attempt.finish(&mut tx).await?;
    db::videos::mark_waiting(&mut tx, &video.id, State::Working).await?;
    jobs::enqueue(&mut tx, job.queue(queue).owner(video.owner.client()).cost(cost)).await?;
    Ok(tx.commit().await?)
}

/// Lets the job run again, unless the file is to blame.
async fn fail(app: &App, id: VideoId, attempt: &Attempt, failure: Failure) -> Result<(), JobError> {
    let reason = match failure {
        Failure::File(reason) => reason,
        Failure::Service(error) => return Err(error.into()),
    };

    let mut tx = app.db.begin().await?;
    attempt.finish(&mut tx).await?;
    jobs::enqueue(&mut tx, cleanup::reject(id, reason)).await?;
    Ok(tx.commit().await?)
}
