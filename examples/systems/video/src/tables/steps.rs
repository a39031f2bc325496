//! The progress of a saga. Each write of a step names its attempt, so a worker that was replaced changes nothing.

use common::Store;
use common::jobs;
use common::store::Statement;
use serde::Serialize;

use super::parts::{Result, next_number};
use super::queues::{self, Cleanup, Failed};
use super::turns;
use crate::id::Id;
use crate::media::Media;

/// The database stores a step as its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Step {
    Fetch,
    Probe,
    Transcode,
    Store,
    Publish,
    Announce,
}

impl Step {
    /// Returns the end of the sentence "The server could not …".
    pub(crate) fn task(self) -> &'static str {
        match self {
            Self::Fetch => "fetch the original",
            Self::Probe => "examine the original",
            Self::Transcode => "transcode the video",
            Self::Store => "store the segments",
            Self::Publish => "publish the video",
            Self::Announce => "tell the feed",
        }
    }
}

const STEPS: [Step; 6] =
    [Step::Fetch, Step::Probe, Step::Transcode, Step::Store, Step::Publish, Step::Announce];

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Progress {
    pub(crate) step: Step,
    state: String,
    percent: i64,
}

/// One attempt to publish a video.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) video: Id,
    pub(crate) name: Id,
}

impl Attempt {
    /// Replaces the current attempt of a video that is not published.
    pub(crate) async fn begin(store: &Store, video: Id) -> Result<Self> {
        let attempt = Self { video, name: Id::random() };
        let update = "update videos set state = 'working', attempt = $2 \
                      where id = $1 and state in ('waiting', 'working')";
        store.execute(attempt.statement(update)).await?;
        Ok(attempt)
    }

    pub(crate) fn files(&self) -> String {
        self.video.files(&self.name)
    }

    /// Stores the state of a step. Returns false if the video is deleted or has another attempt.
    pub(crate) async fn mark(
        &self,
        store: &Store,
        step: Step,
        state: &'static str,
        percent: u8,
    ) -> Result<bool> {
        let upsert = "insert into steps(video, attempt, step, state, percent) \
                      select id, attempt, $3, $4, $5 from videos where id = $1 and attempt = $2 \
                      on conflict(video, attempt, step) do update set state = $4, percent = $5";
        let upsert = self.statement(upsert).bind(step as i64).bind(state).bind(i64::from(percent));
        Ok(store.execute(upsert).await? == 1)
    }

    /// Returns the steps that have begun, in their order.
    pub(crate) async fn steps(&self, store: &Store) -> Result<Vec<Progress>> {
        let select =
            "select state, percent from steps where video = $1 and attempt = $2 order by step";
        let select =
            sqlx::query_as(select).bind(self.video.to_string()).bind(self.name.to_string());
        let rows = STEPS.into_iter().zip(select.fetch_all(store.pool()).await?);
        Ok(rows.map(|(step, (state, percent))| Progress { step, state, percent }).collect())
    }

    /// Shows the video to everybody. From now on, the `size` of its files counts for the quota.
    pub(crate) async fn publish(&self, store: &Store, media: &Media, size: u64) -> Result<()> {
        let update = "update videos set state = 'ready', media = $3, size = $4, number = $5, changed = $5 \
                      where id = $1 and attempt = $2 and state = 'working'";
        let update = self.statement(update).bind(serde_json::json!(media).to_string());
        let update = update.bind(i64::try_from(size).unwrap_or(i64::MAX));
        let write = store.write(|db| {
            Box::pin(async move { update.bind(next_number(db).await?).execute(db).await.map(drop) })
        });
        write.await
    }

    pub(crate) async fn unpublish(&self, store: &Store) -> Result<()> {
        let update = "update videos set state = 'working', media = null, \
                      size = (select length from uploads where video = $1) \
                      where id = $1 and attempt = $2 and state = 'ready'";
        store.execute(self.statement(update)).await.map(drop)
    }

    fn statement(&self, text: &'static str) -> Statement {
        sqlx::query(text).bind(self.video.to_string()).bind(self.name.to_string())
    }
}

/// Ends a saga that has succeeded, and gives up the original.
pub(crate) async fn complete(store: &Store, id: Id, job: jobs::Attempt) -> Result<()> {
    let delete = sqlx::query("delete from parts where video = $1").bind(id.to_string());
    finish_with(store, delete, id, job).await
}

/// Ends a saga whose file would fail in each further attempt.
pub(crate) async fn give_up(store: &Store, failed: Failed, job: jobs::Attempt) -> Result<()> {
    let write = store.write(|db| {
        Box::pin(async move {
            job.finish(db).await?;
            Ok(jobs::enqueue(db, &Cleanup::Undo(failed)).await?)
        })
    });
    write.await
}

/// Ends the job that has undone a saga, and shows the reason to the owner.
pub(crate) async fn fail(store: &Store, failed: Failed, job: jobs::Attempt) -> Result<()> {
    let update = sqlx::query("update videos set state = 'failed', error = $2 where id = $1");
    let update = update.bind(failed.payload.to_string()).bind(failed.error);
    finish_with(store, update, failed.payload, job).await
}

async fn finish_with(
    store: &Store,
    statement: Statement,
    id: Id,
    job: jobs::Attempt,
) -> Result<()> {
    let write = store.write(|db| {
        Box::pin(async move {
            job.finish(db).await?;
            statement.execute(&mut *db).await?;
            turns::end(db, &id).await?;
            queues::sweep(db, &id).await
        })
    });
    write.await
}

/// Returns the attempts that can never be published.
pub(crate) async fn dead_attempts(store: &Store, id: &Id) -> Result<Vec<Id>> {
    let select = "select distinct steps.attempt from steps join videos on id = video where video = $1 \
                  and (videos.state = 'failed' or steps.attempt <> coalesce(videos.attempt, ''))";
    let select = sqlx::query_scalar::<_, String>(select).bind(id.to_string());
    Ok(select.fetch_all(store.pool()).await?.into_iter().map(Id::known).collect())
}
