//! Decides what happens to a job after an attempt, and stores these outcomes in batches.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::attempt::{Attempt, Cause, JobError};
use super::{Job, QueueOptions, enqueue_all};
use crate::db::{self, Db, DbError, Sql, sql};
use crate::time::millis;

#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Done,
    Failed {
        error: String,
        pause: Duration,
    },
    Postponed(Duration),
    Dead(String),
    Expired,
    /// Another worker has taken over the job.
    Lost,
}

impl Outcome {
    pub(super) fn of(
        attempt: &Attempt,
        result: Result<(), JobError>,
        options: &QueueOptions,
    ) -> Self {
        if attempt.0.is_finished.load(Ordering::SeqCst) {
            return Self::Done;
        }

        let own_error = attempt.0.error.lock().take();
        match own_error.or(result.err()).map(|error| error.0) {
            None => Self::Done,
            Some(Cause::Postponed(delay)) => Self::Postponed(delay),
            Some(Cause::Transient(error)) if !attempt.is_last() => {
                Self::Failed { error, pause: options.backoff.delay(attempt.number()) }
            }
            Some(Cause::Transient(error) | Cause::Permanent(error)) => Self::Dead(error),
        }
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Failed { .. } => "failed",
            Self::Postponed(_) => "postponed",
            Self::Dead(_) => "dead",
            Self::Expired => "expired",
            Self::Lost => "lost",
        }
    }
}

/// Stores the outcomes of attempts. It is safe to retry this after an error, because each statement
/// only changes jobs whose lease is still held, and ends that lease.
pub(super) async fn store<J: Job>(db: &Db, outcomes: &[(Attempt, Outcome)]) -> Result<(), DbError> {
    let mut deleted = Vec::new();
    let mut updated = Vec::new();
    let mut successors = Vec::new();

    for (attempt, outcome) in outcomes {
        let row = |pause, refund: u32, is_dead: bool, error: Option<&String>| {
            (attempt.id(), attempt.0.token, millis(pause), refund, is_dead, error.cloned())
        };
        match outcome {
            Outcome::Done if attempt.0.is_finished.load(Ordering::SeqCst) => {}
            Outcome::Lost => {}
            Outcome::Done | Outcome::Expired => deleted.push(attempt),
            Outcome::Failed { error, pause } => updated.push(row(*pause, 0, false, Some(error))),
            Outcome::Postponed(delay) => updated.push(row(*delay, 1, false, None)),
            Outcome::Dead(error) => updated.push(row(Duration::ZERO, 0, true, Some(error))),
        }

        let error = match outcome {
            Outcome::Dead(error) => error,
            Outcome::Expired => "the job has expired",
            _ => continue,
        };
        let job = serde_json::from_str::<J>(&attempt.0.payload).ok();
        successors.extend(job.and_then(|job| Some((attempt.id(), job.on_give_up(error)?))));
    }

    let mut statements = Vec::new();
    if !deleted.is_empty() {
        statements.push(delete(deleted.into_iter()));
    }
    if !updated.is_empty() {
        statements.push(sql!(
            "with ended(job, token, pause, refund, is_dead, reason) as (values :rows)
             update jobs
             set lease = 0, turn = null, due = now_ms() + pause, scheduled = now_ms(),
                 attempts = attempts - refund,
                 dead = is_dead, error = coalesce(reason, error)
             from ended where id = job and lease = token
             returning id",
            rows = db::rows(updated)
        ));
    }

    if successors.is_empty() {
        for statement in statements {
            db.all::<String>(statement).await?;
        }
        return Ok(());
    }

    let mut tx = db.begin().await?;
    let mut ended: Vec<String> = Vec::new();
    for statement in statements {
        ended.extend(tx.all::<String>(statement).await?);
    }

    successors.retain(|(id, _)| ended.iter().any(|ended| ended == id));
    enqueue_all(&mut tx, successors.into_iter().map(|(_, job)| job).collect()).await?;

    tx.commit().await
}

/// Marks a job as permanently failed (a dead letter), without enqueuing its `on_give_up` job. Does
/// nothing if `attempt` no longer holds the job's lease.
pub(super) async fn bury(db: &Db, attempt: &Attempt, reason: &str) -> Result<(), DbError> {
    let update = sql!(
        "update jobs
         set lease = 0, turn = null, due = now_ms(), scheduled = now_ms(), dead = 1, error = :reason
         where id = :id and lease = :token",
        reason,
        id = attempt.id(),
        token = attempt.0.token
    );
    db.execute(update).await.map(drop)
}

/// Returns a statement that deletes the jobs of `attempts`, and returns the deleted ids. It skips
/// any job whose lease the attempt no longer holds.
pub(super) fn delete<'a>(attempts: impl Iterator<Item = &'a Attempt>) -> Sql {
    sql!(
        "with held(id, lease) as (values :rows)
         delete from jobs where (id, lease) in (select id, lease from held) returning id",
        rows = db::rows(attempts.map(|attempt| (attempt.id(), attempt.0.token)))
    )
}
