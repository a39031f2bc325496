//! Stores the progress of the saga that processes a video. A worker passes the id of its attempt
//! when it records progress or publishes the video, so a worker whose attempt has been replaced can
//! do neither (fencing).

use common::db::{self, Db, Json, Tx, sql};
use serde::Serialize;

use super::{Result, next_position};
use crate::ids::{AttemptId, VideoId};
use crate::media::Media;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Step {
    Fetch,
    Probe,
    Transcode,
    Store,
    Publish,
    Announce,
}

db::text_enum!(Step {
    Fetch = "fetch",
    Probe = "probe",
    Transcode = "transcode",
    Store = "store",
    Publish = "publish",
    Announce = "announce",
});

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StepState {
    Running,
    Done,
    Undone,
}

db::text_enum!(StepState { Running = "running", Done = "done", Undone = "undone" });

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Progress {
    pub(crate) step: Step,
    pub(crate) state: StepState,
    pub(crate) percent: u16,
}

db::from_row!(Progress { step, state, percent });

/// Starts a new attempt for a video, which replaces the current one. Returns `None` unless the
/// video is waiting or being processed.
pub(crate) async fn begin(db: &Db, video: &VideoId) -> Result<Option<AttemptId>> {
    db.optional(sql!(
        "update videos set state = 'working', attempt = :attempt
         where id = :video and state in ('waiting', 'working') returning attempt",
        video,
        attempt = AttemptId::random()
    ))
    .await
}

/// Stores the progress of a step. Returns false if the video is deleted or has failed, or if
/// another attempt has replaced `attempt`.
pub(crate) async fn record(
    db: &Db,
    video: &VideoId,
    attempt: &AttemptId,
    Progress { step, state, percent }: Progress,
) -> Result<bool> {
    let upsert = sql!(
        "insert into saga_steps(video, attempt, step, state, percent)
         select id, attempt, :step, :state, :percent from videos
         where id = :video and attempt = :attempt and state <> 'failed' for share
         on conflict(video, attempt, step) do update set state = :state, percent = :percent",
        video,
        attempt,
        step,
        state,
        percent
    );
    Ok(db.execute(upsert).await? == 1)
}

/// Returns the steps that have begun, in their order.
pub(crate) async fn steps(db: &Db, video: &VideoId, attempt: &AttemptId) -> Result<Vec<Progress>> {
    let select = sql!(
        "select step, state, percent from saga_steps where video = :video and attempt = :attempt",
        video,
        attempt
    );
    let mut steps: Vec<Progress> = db.all(select).await?;
    steps.sort_by_key(|progress| progress.step);
    Ok(steps)
}

pub(crate) async fn mark_undone(tx: &mut Tx, video: &VideoId) -> Result<()> {
    let update =
        sql!("update saga_steps set state = 'undone', percent = 0 where video = :video", video);
    tx.execute(update).await.map(drop)
}

/// Makes the video public. From now on, the `size` of its transcoded files counts against the
/// quota.
pub(crate) async fn publish(
    tx: &mut Tx,
    video: &VideoId,
    attempt: &AttemptId,
    media: &Media,
    size: u64,
) -> Result<()> {
    let position = next_position(tx).await?;
    let update = sql!(
        "update videos
         set state = 'ready', media = :media, size = :size,
             number = :position, changed = :position
         where id = :video and attempt = :attempt and state = 'working'",
        video,
        attempt,
        media = Json(media.clone()),
        size,
        position
    );
    tx.execute(update).await.map(drop)
}

pub(crate) async fn unpublish(db: &Db, video: &VideoId, attempt: &AttemptId) -> Result<()> {
    let update = sql!(
        "update videos set state = 'working', media = null,
             size = (select length from uploads where video = :video)
         where id = :video and attempt = :attempt and state = 'ready'",
        video,
        attempt
    );
    db.execute(update).await.map(drop)
}

/// Returns the processing attempts that may have stored files, but can never be published because
/// the video has failed or the attempt is no longer the current one.
pub(crate) async fn abandoned(db: &Db, video: &VideoId) -> Result<Vec<AttemptId>> {
    db.all(sql!(
        "select saga_steps.attempt from saga_steps join videos on id = video
         where video = :video and step = :store
             and (videos.state = 'failed' or saga_steps.attempt <> coalesce(videos.attempt, ''))",
        video,
        store = Step::Store
    ))
    .await
}
