//! The types through which a job handler learns about its current attempt, and reports success or
//! failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::outcome;
use crate::Error;
use crate::db::{Db, DbError, Sql, Tx};

/// A running attempt of a job. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Attempt(pub(super) Arc<Lease>);

/// A job that a worker has leased.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) id: String,
    /// The fencing token of this lease. Each statement that ends the attempt first checks that the
    /// job's row still has this token.
    pub(super) token: i64,
    pub(super) number: u32,
    pub(super) is_last: bool,
    pub(super) is_expired: bool,
    pub(super) owner: String,
    pub(super) payload: String,
    /// Whether a transaction has begun to delete the job.
    pub(super) is_finishing: AtomicBool,
    /// Whether the transaction that deletes the job has committed.
    pub(super) is_finished: AtomicBool,
    /// The error from `Attempt::fail`, which applies to this job rather than to its whole batch.
    pub(super) error: Mutex<Option<JobError>>,
}

impl Attempt {
    /// Returns the id of the job. It is the same in all attempts, so it can serve as an idempotency
    /// key.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// Returns the number of this attempt, from 1. A dead letter that is retried starts at 1 again.
    pub fn number(&self) -> u32 {
        self.0.number
    }

    /// Returns whether this is the job's last attempt, so that a failure is not retried.
    pub fn is_last(&self) -> bool {
        self.0.is_last
    }

    /// Deletes the job in the transaction that stores its effect, so that the effect happens
    /// exactly once.
    ///
    /// # Errors
    ///
    /// Returns [`DbError::NoRow`] if another worker has taken over the job. In that case, do not
    /// commit.
    pub async fn finish(&self, tx: &mut Tx) -> Result<(), DbError> {
        finish_all(tx, std::slice::from_ref(self)).await
    }

    /// Marks this job as failed, regardless of the result that the handler returns for its
    /// [batch](super::Jobs::spawn_batches). Has no effect on a job that the handler has finished.
    pub fn fail(&self, error: impl Into<JobError>) {
        *self.0.error.lock() = Some(error.into());
    }
}

/// Like [`Attempt::finish`], but for many jobs in one statement.
///
/// # Errors
///
/// Returns [`DbError::NoRow`] if another worker has taken over one of the jobs. In that case, do
/// not commit.
pub async fn finish_all(tx: &mut Tx, attempts: &[Attempt]) -> Result<(), DbError> {
    for attempt in attempts {
        attempt.0.is_finishing.store(true, Ordering::SeqCst);
    }

    let deleted: Vec<String> = tx.all(outcome::delete(attempts.iter())).await?;
    if deleted.len() < attempts.len() {
        return Err(DbError::NoRow);
    }

    let attempts = attempts.to_vec();
    tx.after_commit(move || {
        for attempt in attempts {
            attempt.0.is_finished.store(true, Ordering::SeqCst);
        }
    });
    Ok(())
}

/// Deletes jobs and runs a write, atomically and [in one round trip](Db::execute_both).
///
/// Unlike with [`finish_all`], the write happens even if another worker has taken over a job. Use
/// this to record work that has been done either way, such as a call to another service.
///
/// # Errors
///
/// Returns an error if the database rejects the write or is not available.
pub async fn finish_with(db: &Db, attempts: &[Attempt], write: Sql) -> Result<(), DbError> {
    for attempt in attempts {
        attempt.0.is_finishing.store(true, Ordering::SeqCst);
    }

    db.execute_both(write, outcome::delete(attempts.iter())).await?;

    for attempt in attempts {
        attempt.0.is_finished.store(true, Ordering::SeqCst);
    }
    Ok(())
}

/// The reason why an attempt has not completed its job.
///
/// `?` converts any error into a `JobError`. The job then runs again after the
/// [backoff](super::QueueOptions::backoff), unless this was its last attempt.
#[derive(Clone, Debug)]
pub struct JobError(pub(super) Cause);

#[derive(Clone, Debug)]
pub(super) enum Cause {
    Transient(String),
    Permanent(String),
    Postponed(Duration),
}

impl JobError {
    /// Makes the job a dead letter immediately, because no attempt can succeed.
    pub fn permanent(error: impl Into<Error>) -> Self {
        Self(Cause::Permanent(describe(&error.into())))
    }

    /// Runs the job again after `delay`, without using up an attempt. Use this when another service
    /// responds with `Retry-After`, or its circuit breaker is open.
    pub fn postpone(delay: Duration) -> Self {
        Self(Cause::Postponed(delay))
    }
}

impl<E: Into<Error>> From<E> for JobError {
    fn from(error: E) -> Self {
        Self(Cause::Transient(describe(&error.into())))
    }
}

/// Returns the error's message in a form that can be stored. The message may quote another server's
/// response, so it is cut to 2000 characters. NUL characters are removed, because PostgreSQL cannot
/// store them.
fn describe(error: &Error) -> String {
    error.to_string().chars().filter(|&character| character != '\0').take(2000).collect()
}
