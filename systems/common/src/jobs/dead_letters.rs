//! Jobs that have failed permanently (the dead-letter queue), and wait for an operator.

use serde::Serialize;

use super::{Jobs, enqueue};
use crate::db::{self, DbError, Sql, sql};

/// The number of dead letters on a page.
const PAGE: usize = 100;

/// The maximum number of dead letters that one statement changes. Working in chunks gives other
/// writes a turn in between.
const CHUNK: usize = 1000;

/// Dead letters expire after this many milliseconds.
const RETENTION: i64 = 30 * 24 * 3600 * 1000;

/// A job that has failed permanently. It does not count as a waiting job, and is deleted after 30
/// days, unless it is among the newest 1,000 dead letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeadLetter {
    /// The id of the job.
    pub id: String,
    /// The queue.
    pub queue: String,
    /// The job as JSON.
    pub payload: String,
    /// The number of attempts.
    pub attempts: i64,
    /// The error of the last attempt.
    pub error: String,
    /// The time of the last attempt, in milliseconds since 1970.
    pub died_at: i64,
}

db::from_row!(DeadLetter { id, queue, payload, attempts, error, died_at });

/// A selection of dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dead<'a> {
    /// All dead letters.
    All,
    /// The dead letters of one queue.
    Queue(&'a str),
    /// The dead letter with this id.
    Id(&'a str),
}

impl Dead<'_> {
    /// Returns the `from` clause and the rest of a query that selects the next `count` dead letters
    /// with ids greater than `after`.
    fn after(self, after: &str, count: usize) -> Sql {
        let mut select = sql!("from jobs where dead = 1 and id > :after", after);

        match self {
            Self::All => {}
            Self::Queue(queue) => select.push(sql!("and queue = :queue", queue)),
            Self::Id(id) => select.push(sql!("and id = :id", id)),
        }

        select.push(sql!("order by id limit :count", count));
        select
    }
}

// These methods only fail if the database does, so they have no `# Errors` sections.
#[allow(clippy::missing_errors_doc)]
impl Jobs {
    /// Returns up to 100 dead letters in the order in which they were enqueued. For the next page,
    /// pass the last id as `after`.
    pub async fn dead_letters(
        &self,
        which: Dead<'_>,
        after: Option<&str>,
    ) -> Result<Vec<DeadLetter>, DbError> {
        let mut select = sql!(
            "select id, queue, payload, attempts, coalesce(error, '') as error, due as died_at"
        );
        select.push(which.after(after.unwrap_or_default(), PAGE));

        self.db.all(select).await
    }

    /// Requeues the selected dead letters with a fresh set of attempts, and returns how many there
    /// were.
    pub async fn retry_dead(&self, which: Dead<'_>) -> Result<u64, DbError> {
        self.change_dead(which, |ids| {
            sql!(
                "update jobs set dead = 0, attempts = 0, due = now_ms(), scheduled = now_ms()
                 where dead = 1 and id in :ids returning queue",
                ids = db::list(ids)
            )
        })
        .await
    }

    /// Deletes the selected dead letters, and returns how many were deleted.
    pub async fn delete_dead(&self, which: Dead<'_>) -> Result<u64, DbError> {
        self.change_dead(which, |ids| {
            sql!(
                "delete from jobs where dead = 1 and id in :ids returning queue",
                ids = db::list(ids)
            )
        })
        .await
    }

    /// Applies `change` to the selected dead letters in chunks, and returns how many it has
    /// changed. It makes a single pass in id order, because a retried job can die again in the
    /// meantime, and must not be retried in an endless loop.
    async fn change_dead(
        &self,
        which: Dead<'_>,
        change: impl Fn(&[String]) -> Sql,
    ) -> Result<u64, DbError> {
        let mut after = String::new();
        let mut count = 0;

        loop {
            let mut select = sql!("select id");
            select.push(which.after(&after, CHUNK));
            let ids: Vec<String> = self.db.all(select).await?;
            let Some(last) = ids.last() else { return Ok(count) };

            for queue in self.db.all::<String>(change(&ids)).await? {
                enqueue::wake(&queue);
                count += 1;
            }

            after.clone_from(last);
        }
    }

    /// Deletes one chunk of expired dead letters. The newest 1,000 are always kept, so that a clock
    /// that jumps ahead cannot delete them all.
    pub(super) async fn expire_dead(&self) -> Result<u64, DbError> {
        let delete = sql!(
            "delete from jobs where id in array(
                 select id from jobs
                 where dead = 1 and due < now_ms() - :retention
                     and id < (select id from jobs where dead = 1
                               order by id desc limit 1 offset 999)
                 order by id limit :count for update skip locked
             )",
            retention = RETENTION,
            count = CHUNK
        );
        self.db.execute(delete).await
    }
}
