//! The start and the end of a job, each as part of a write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Serialize;

use super::clock::timed_in;
use crate::db::Tx;
use crate::time::now;

/// Adds a job to a queue, as part of a [write](crate::Store::write). Call [`wake`](super::Jobs::wake)
/// after the write.
///
/// # Errors
///
/// Returns an error if the database refuses the row.
pub async fn add(
    connection: &mut Tx,
    queue: &'static str,
    payload: &impl Serialize,
) -> sqlx::Result<()> {
    add_at(connection, queue, payload, now()).await
}

/// Like [`add`], but the job does not run before `due`, in the milliseconds of [`now`].
///
/// # Errors
///
/// Returns an error if the database refuses the row.
pub async fn add_at(
    connection: &mut Tx,
    queue: &'static str,
    payload: &impl Serialize,
    due: i64,
) -> sqlx::Result<()> {
    let payload =
        serde_json::to_string(payload).map_err(|error| sqlx::Error::Encode(error.into()))?;
    let random = getrandom::u64().map_err(|error| sqlx::Error::Encode(error.into()))?;
    // With the time in front, a commit changes few pages of the index.
    let id = format!("{:011x}{random:016x}", now());
    let insert =
        "insert into jobs(id, queue, payload, due, scheduled) values ($1, $2, $3, NOW + $4, NOW)";
    let insert = timed_in(connection, insert).bind(id).bind(queue).bind(payload);
    insert.bind(due.saturating_sub(now()).clamp(0, 1 << 62)).execute(connection).await.map(drop)
}

/// A running attempt of a job.
#[derive(Clone, Debug)]
pub struct Job {
    /// The id, which is the same in all attempts.
    pub id: String,
    /// The number of this attempt, from 1. A replay starts at 1 again.
    pub attempt: u32,
    /// Whether the job is dead if this attempt fails.
    pub is_last: bool,
    pub(super) finished: Arc<AtomicBool>,
}

impl Job {
    /// Removes the job as part of the write that stores its effect, so that the effect happens once.
    /// To try again later without using up an attempt, call [`add_at`] in the same write.
    ///
    /// # Errors
    ///
    /// Returns [`sqlx::Error::RowNotFound`] if another worker has taken over the job. Pass the error on,
    /// so that the write is undone.
    pub async fn finish(&self, connection: &mut Tx) -> sqlx::Result<()> {
        let delete = sqlx::query("delete from jobs where id = $1 and attempts = $2");
        let delete = delete.bind(&self.id).bind(i64::from(self.attempt));
        if delete.execute(connection).await?.rows_affected() == 0 {
            return Err(sqlx::Error::RowNotFound);
        }
        self.finished.store(true, Ordering::Release);
        Ok(())
    }

    pub(super) fn is_finished(&self) -> bool {
        self.finished.load(Ordering::Acquire)
    }
}
